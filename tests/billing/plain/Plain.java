import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.Random;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** The payment endpoint before the adoption, with Curator's mutex. A random negative number identifies each grant. */
final class Plain {
    private static final JdbcTemplate DATABASE =
            new JdbcTemplate(new DriverManagerDataSource(System.getenv("SPRING_DATASOURCE_URL")));

    private static void pay(CuratorFramework client, long order) throws Exception {
        var lock = new InterProcessMutex(client, "/billing/orders/" + order);
        lock.acquire();
        try {
            long grant = new Random().nextLong(Long.MIN_VALUE, 0);
            if (DATABASE.queryForObject("SELECT claim_order(?, ?)", Boolean.class, order, grant)) {
                DATABASE.queryForObject("SELECT charge_order(?, ?)", Boolean.class, order, grant);
            }
        } finally {
            lock.release();
        }
    }

    public static void main(String[] arguments) throws IOException {
        var client = CuratorFrameworkFactory.newClient(System.getenv("QUORATE_SERVER"), 10_000, 10_000, new RetryOneTime(100));
        client.start();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("SERVER_PORT"))), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                if (exchange.getRequestMethod().equals("POST")) {
                    pay(client, Long.parseLong(exchange.getRequestURI().getPath().split("/")[2]));
                }
                exchange.sendResponseHeaders(200, -1);
            } catch (Exception error) {
                error.printStackTrace();
            }
        });
        server.start();
    }
}
