import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.*;
import io.etcd.jetcd.op.*;
import io.etcd.jetcd.options.*;
import io.etcd.jetcd.watch.WatchEvent;
import java.util.concurrent.LinkedBlockingQueue;

/** Prints what jetcd is answered by the servers that the argument names. */
class Scene {
    static ByteSequence b(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    static String show(KeyValue kv) {
        return kv.getKey() + "=" + kv.getValue() + " " + kv.getModRevision() + " " + kv.getVersion();
    }

    public static void main(String[] arguments) throws Exception {
        try (var client = Client.builder().endpoints(arguments[0].split(",")).build()) {
            var kv = client.getKVClient();
            var events = new LinkedBlockingQueue<WatchEvent>();
            var all = WatchOption.builder().isPrefix(true).withRevision(1).withPrevKV(true).build();
            client.getWatchClient().watch(b("k/"), all, answer -> events.addAll(answer.getEvents()));
            kv.put(b("k/a"), b("1")).get();
            for (int i = 0; i < 2; i++) {
                var txn = kv.txn().If(new Cmp(b("k/b"), Cmp.Op.EQUAL, CmpTarget.version(0)))
                    .Then(Op.put(b("k/b"), b("2"), PutOption.DEFAULT)).Else(Op.delete(b("k/a"), DeleteOption.DEFAULT));
                System.out.println("txn " + txn.commit().get().isSucceeded());
            }
            System.out.println("get " + show(kv.get(b("k/b")).get().getKvs().get(0)));

            var leases = client.getLeaseClient();
            long first = leases.grant(60).get().getID(), second = leases.grant(60).get().getID();
            kv.put(b("k/leased"), b("3"), PutOption.builder().withLeaseId(first).build()).get();
            System.out.println("kept " + leases.keepAliveOnce(first).get().getTTL());
            client.getLockClient().lock(b("lock"), first).get();
            var waiter = client.getLockClient().lock(b("lock"), second);
            while (kv.get(b("lock/"), GetOption.builder().isPrefix(true).build()).get().getCount() < 2) {}
            System.out.println("second has the lock " + waiter.isDone());
            leases.revoke(first).get();
            System.out.println("lock at " + waiter.get().getHeader().getRevision());

            var election = client.getElectionClient();
            var won = election.campaign(b("election"), second, b("me")).get().getLeader();
            System.out.println("leader " + election.leader(b("election")).get().getKv().getValue());
            election.resign(won).get();
            System.out.println("leader " + election.leader(b("election")).handle((answer, error) -> error).get());
            for (int i = 0; i < 5; i++) {
                var event = events.take();
                var now = show(event.getKeyValue());
                System.out.println(event.getEventType() + " " + now + ", was " + show(event.getPrevKV()));
            }
            System.out.println("members " + client.getClusterClient().listMember().get().getMembers().size());
        }
    }
}
