package billing;

import io.quorate.locks.LockException;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import org.slf4j.LoggerFactory;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** The HTTP endpoints. On shutdown, Spring waits for their requests before it closes any bean. */
@RestController
record Api(Billing billing, Thread loop) {
    @PostMapping("/orders/{order}/pay")
    ResponseEntity<?> pay(@PathVariable long order) throws Exception {
        try {
            return ResponseEntity.ok(Map.of("charged", billing.pay(order)));
        } catch (LockException.Stopped | LockException.Unavailable | SQLException | TimeoutException error) {
            LoggerFactory.getLogger(Api.class).warn("cannot pay order {}", order, error);
            return ResponseEntity.status(503).body("the payment is not confirmed: try again");
        }
    }

    @GetMapping("/livez")
    ResponseEntity<Void> liveness() {
        return ResponseEntity.status(loop.isAlive() ? 200 : 503).build();
    }
}
