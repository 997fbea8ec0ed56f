import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Scanner;
import net.rubyeye.xmemcached.MemcachedClient;
import net.rubyeye.xmemcached.XMemcachedClientBuilder;

/** XMemcached in three pods. `dialogue.py` describes the arguments, input and output. */
public class Memcached {
    public static void main(String[] addresses) throws Exception {
        List<MemcachedClient> pods = new ArrayList<>();
        for (String address : addresses) {
            pods.add(new XMemcachedClientBuilder(address).build());
        }
        for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
            input.next();
            System.out.println(values(pods.get(0), pods.get(1), pods.get(2), input.next()));
        }
    }

    private static List<?> values(MemcachedClient a, MemcachedClient b, MemcachedClient c, String key)
            throws Exception {
        a.set(key, 3600, List.of("ann", 1)); // serialized, and marked by flags
        long version = b.gets(key).getCas();
        return Arrays.asList(
                b.get(key),
                c.add(key, 3600, "bob"),
                c.cas(key, 3600, "cy", version),
                a.cas(key, 3600, "di", version),
                a.get(key),
                b.touch(key, 10),
                b.delete(key),
                c.get(key),
                a.incr(key + "-count", 5, 1),
                b.incr(key + "-count", 5, 1));
    }
}
