import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** {@code HoldMutex SERVERS PATH} acquires Curator's mutex, prints "held", and releases it at the end of its input. */
public class HoldMutex {
    public static void main(String[] arguments) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(10, 500))) {
            client.start();
            InterProcessMutex mutex = new InterProcessMutex(client, arguments[1]);
            mutex.acquire();
            System.out.println("held");
            System.in.readAllBytes();
            mutex.release();
        }
    }
}
