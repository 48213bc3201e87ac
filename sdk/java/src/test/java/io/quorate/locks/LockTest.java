package io.quorate.locks;

import static io.quorate.locks.ServerTestBase.contenders;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.testing.QuorateExtension;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.imps.DefaultACLProvider;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.data.ACL;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** What is particular to Java. The conformance suite tests the contract. */
@Timeout(120)
class LockTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    private CuratorFramework client;
    private DistributedLock lock;

    @BeforeEach
    void connect() {
        client = CuratorFrameworkFactory.builder().connectString(quorate.connect()).retryPolicy(new RetryOneTime(1))
                .namespace("app").authorization("digest", "user:password".getBytes(UTF_8))
                .aclProvider(new DefaultACLProvider() {
                    @Override
                    public List<ACL> getAclForPath(String path) {
                        return new ArrayList<>(ZooDefs.Ids.CREATOR_ALL_ACL);
                    }
                }).build();
        client.start();
        lock = new DistributedLock(client, "/lock");
    }

    @AfterEach
    void close() {
        client.close();
    }

    private List<String> awaitContenders(String path, int count) throws Exception {
        while (true) {
            List<String> names = contenders(client, path);
            if (names.size() == count) {
                return names;
            }
            Thread.sleep(10);
        }
    }

    /** Does not wait for the response, which the interrupt could overtake. */
    private void revoke(String path) throws Exception {
        client.setData().inBackground().forPath(path + "/" + awaitContenders(path, 1).get(0), "__REVOKE__".getBytes(UTF_8));
    }

    @Test
    void theInterruptBecomesAnExceptionAndIsCleared() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
            revoke("/lock");
            Thread.sleep(Long.MAX_VALUE);
        }));
        assertFalse(Thread.interrupted());
    }

    @Test
    void anInnerLockDoesNotClearTheInterruptOfAnOuterOne() {
        assertThrows(LockException.Stopped.class, () -> lock.run(outer -> {
            new DistributedLock(client, "/inner").call(inner -> {
                String node = "/inner/" + awaitContenders("/inner", 1).get(0);
                revoke("/lock");
                while (!outer.isStopping()) {
                    Thread.yield();
                }
                client.setData().inBackground().forPath(node, "__REVOKE__".getBytes(UTF_8));
                while (!inner.isStopping()) {
                    Thread.yield();
                }
                return null;
            });
            Thread.sleep(Long.MAX_VALUE);
        }));
    }

    @Test
    void nestedLocksInterruptOnceAndLetTheCleanUpFinish() {
        List<String> cleaned = new ArrayList<>();
        assertThrows(LockException.Stopped.class, () -> lock.run(outer -> {
            try {
                new DistributedLock(client, "/inner").run(inner -> {
                    try {
                        revoke("/inner");
                        Thread.sleep(Long.MAX_VALUE);
                    } finally {
                        revoke("/lock");
                        do {
                            Thread.sleep(10);
                        } while (!outer.isStopping());
                        Thread.sleep(1);
                        cleaned.add("inner");
                    }
                });
            } catch (LockException.Stopped error) {
                cleaned.add("the outer work has continued");
            } finally {
                Thread.sleep(1);
                cleaned.add("outer");
            }
        }));
        assertEquals(List.of("inner", "outer"), cleaned);
    }

    @Test
    void aFailureStopsTheTasksAndTheLockWaitsForThem() {
        AtomicInteger contenders = new AtomicInteger();
        IOException failure = new IOException();
        assertSame(failure, assertThrows(IOException.class, () -> lock.run(held -> {
            held.fork(task -> {
                assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
                Thread.sleep(300);
                contenders.set(contenders(client, "/lock").size());
            });
            throw failure;
        })));
        assertEquals(1, contenders.get());
    }

    @Test
    void anInterruptedWaiterLeavesNoZnode() throws Exception {
        lock.run(held -> {
            Thread waiter = new Thread(() -> assertThrows(InterruptedException.class, () -> lock.run(second -> fail())));
            waiter.start();
            awaitContenders("/lock", 2);
            waiter.interrupt();
            waiter.join();
            awaitContenders("/lock", 1);
        });
    }

    @Test
    void aFreeLockIsGrantedByItsCreateWithTheClientsNamespaceAndAcl() throws Exception {
        lock.run(held -> {
            String node = "/lock/" + awaitContenders("/lock", 1).get(0);
            assertEquals(client.checkExists().forPath(node).getCzxid(), held.token());
            String companion = "/lock/"
                    + client.getChildren().forPath("/lock").stream().filter(Layout::isCompanion).findAny().get();
            for (String path : List.of("/lock", node, companion)) {
                assertEquals("digest", client.getACL().forPath(path).get(0).getId().getScheme());
            }
        });
    }

    @Test
    void theWorkCanCloseItsElection() throws Exception {
        Election election = new Election(client, "/election");
        election.run(term -> {
            election.close();
            try {
                Thread.sleep(Long.MAX_VALUE);
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
                throw new IllegalStateException(error);
            }
        });
        awaitContenders("/election", 0);
    }

    @Test
    void closingTheClientEndsTheElection() {
        Election election = new Election(client, "/election");
        assertThrows(IllegalStateException.class, () -> election.run(term -> {
            new Thread(client::close).start();
            Thread.sleep(Long.MAX_VALUE);
        }));
        assertFalse(election.isLive());
    }

    @Test
    void theFixtureInjectsFaults() throws Exception {
        QuorateExtension.Link link = quorate.link();
        link.freeze();
        link.heal();
        quorate.restart(quorate.killLeader());
        assertThrows(LockException.Lost.class, () -> lock.run(held -> {
            quorate.expire(client.getZookeeperClient().getZooKeeper().getSessionId());
            Thread.sleep(Long.MAX_VALUE);
        }));
    }
}
