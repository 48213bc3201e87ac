package billing;

import io.quorate.locks.DistributedLock;
import io.quorate.locks.JobRun;
import io.quorate.locks.Lease;
import io.quorate.locks.Options;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;
import org.apache.curator.framework.CuratorFramework;
import org.springframework.stereotype.Service;

/** Charges each order once, under its own lock. */
@Service
class Billing {
    private final CuratorFramework client;
    private final DataSource database;

    Billing(CuratorFramework client, DataSource database) {
        this.client = client;
        this.database = database;
    }

    /** Charges an order if it is unpaid, and returns whether it was. */
    boolean pay(long order) throws Exception {
        var lock = new DistributedLock(client, "/billing/orders/" + order, Options.DEFAULT.withDeleteWhenIdle());
        return lock.tryCall(Duration.ofSeconds(20), held -> {
            boolean isUnpaid = query(held, Boolean.class, "SELECT claim_order(?, ?)", order, held.token()).get(0);
            if (isUnpaid) {
                query(held, Boolean.class, "SELECT charge_order(?, ?)", order, held.token());
            }
            return isUnpaid;
        }).orElseThrow(() -> new TimeoutException("cannot lock order " + order + " in time"));
    }

    /** Charges the orders of one period. After a crash or a failure, any instance repeats this for the unpaid ones. */
    void bill(JobRun run) throws Exception {
        for (long order : query(run, Long.class, "SELECT due_orders(?, ?)", run.token(), run.period())) {
            pay(order);
        }
    }

    /** Returns the first column. JDBC ignores interrupts, so the stop signal must cancel the statement. */
    private <T> List<T> query(Lease held, Class<T> type, String sql, Object... parameters) throws Exception {
        try (var connection = database.getConnection();
                var statement = connection.prepareStatement(sql);
                var cancel = held.onStop(statement::cancel)) {
            for (int i = 0; i < parameters.length; i++) {
                statement.setObject(i + 1, parameters[i]);
            }
            held.check();
            var rows = statement.executeQuery();
            var column = new ArrayList<T>();
            while (rows.next()) {
                column.add(rows.getObject(1, type));
            }
            return column;
        }
    }
}
