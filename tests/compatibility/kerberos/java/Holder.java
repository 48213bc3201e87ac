import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * One session that logs in as its JAAS file says. It reads "holder create PATH" or "holder use PATH", and prints the
 * session id and the user in the znode's ACL, or the error.
 */
public class Holder {
    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], 60000, event -> {});
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            System.out.println("holder " + execute(client, words[1], words[2]));
        }
    }

    private static String execute(ZooKeeper client, String verb, String path) throws InterruptedException {
        try {
            if (verb.equals("create")) {
                client.create(path, new byte[0], Ids.CREATOR_ALL_ACL, CreateMode.EPHEMERAL);
            }
            client.setData(path, new byte[1], -1);
            return client.getSessionId() + " " + client.getACL(path, null).get(0).getId().getId();
        } catch (KeeperException error) {
            return error.code().name();
        }
    }
}
