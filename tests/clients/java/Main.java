import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiSession;
import org.tikv.kvproto.Kvrpcpb.KvPair;
import org.tikv.raw.RawKVClient;
import org.tikv.shade.com.google.protobuf.ByteString;

/**
 * The unmodified stock Java client against real stores.
 *
 * <p>The arguments are addresses of stores. The program tries the raw calls. Then it writes and scans without pause until it
 * reads "end" from standard input, and prints a line for each hundred writes. In the meantime the test splits and merges
 * regions, and moves and kills leaders. Every scan must return each key once and in order, and in the end every acknowledged
 * write must be there. With KEYSPACE it uses API V2.
 *
 * <p>With the line "scan" the test says that the regions have changed, and are at rest. One thread then scans in a session
 * that knows the old regions, while another thread refreshes that session's cache.
 */
public final class Main {
  private static final int WRITERS = 4;
  private static final int PATIENCE_MS = 60_000;
  private static final List<ByteString> SPAN = numbered("java/span-");
  private static final ExecutorService THREADS = Executors.newCachedThreadPool();

  private static volatile boolean isStopped;

  private Main() {}

  public static void main(String[] addresses) {
    // The client's own threads would keep the process alive.
    try {
      RawKVClient client = connect(addresses);
      points(client, bytes("java/a"));
      // The test's certificate allows only keys with a prefix.
      if (System.getenv("SHEAF_CERTS") == null) {
        points(client, ByteString.EMPTY);
      }
      batchesAndScans(client);
      if (System.getenv("LARGE") != null) {
        largeValues(client);
      }
      client.batchPut(toThemselves(SPAN));
      load(client, connect(addresses), connect(addresses));
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  private static RawKVClient connect(String[] addresses) {
    TiConfiguration settings = TiConfiguration.createRawDefault(String.join(",", addresses));
    settings.setEnableAtomicForCAS(true);
    // The warm-up writes the empty key, which the prefix of the test's certificate excludes.
    settings.setWarmUpEnable(System.getenv("SHEAF_CERTS") == null);
    if (System.getenv("KEYSPACE") != null) {
      settings.setApiVersion(TiConfiguration.ApiVersion.V2);
    }
    // The defaults, such as 200 ms for a call, are too short for a busy machine.
    settings.setRawKVReadTimeoutInMS(PATIENCE_MS);
    settings.setRawKVWriteTimeoutInMS(PATIENCE_MS);
    settings.setRawKVBatchReadTimeoutInMS(PATIENCE_MS);
    settings.setRawKVBatchWriteTimeoutInMS(PATIENCE_MS);
    settings.setRawKVScanTimeoutInMS(PATIENCE_MS);
    // The client retries a dead address of PD for twice this time before it asks the next one.
    settings.setTimeout(3_000);
    String certs = System.getenv("SHEAF_CERTS");
    if (certs != null) {
      settings.setTlsEnable(true);
      settings.setTrustCertCollectionFile(certs + "/ca.crt");
      settings.setKeyCertChainFile(certs + "/tls.crt");
      settings.setKeyFile(certs + "/tls.key");
    }
    return TiSession.create(settings).createRawClient();
  }

  private static void points(RawKVClient client, ByteString key) {
    ByteString one = bytes("1");
    ByteString two = bytes("2");
    same(client.get(key), Optional.empty());
    client.put(key, one, 100);
    same(client.get(key), Optional.of(one));
    same(client.getKeyTTL(key).map(left -> left > 0 && left <= 100), Optional.of(true));
    client.delete(key);
    same(client.putIfAbsent(key, one), Optional.empty());
    same(client.putIfAbsent(key, two), Optional.of(one));
    client.compareAndSet(key, Optional.of(one), two);
    same(client.get(key), Optional.of(two));
  }

  private static void batchesAndScans(RawKVClient client) {
    List<ByteString> keys = numbered("java/scan-");
    ByteString prefix = bytes("java/scan-");
    client.batchPut(toThemselves(keys));
    same(client.batchGet(new ArrayList<>(keys)).size(), keys.size());
    same(keysOf(client.scanPrefix(prefix)), keys);
    same(keysOf(client.scan(prefix, bytes("java/scan-~"), 10)), keys.subList(0, 10));
    client.batchDelete(new ArrayList<>(keys.subList(0, 100)));
    same(keysOf(client.scanPrefix(prefix, 1, true)), keys.subList(100, 101));
    client.deletePrefix(prefix);
    same(client.scanPrefix(prefix), List.of());
  }

  /** Scans ten keys with 70 MiB behind them in their region, and asks for more pairs than a store allows. */
  private static void largeValues(RawKVClient client) {
    List<ByteString> keys = numbered("java/large-").subList(0, 70);
    keys.forEach(key -> client.put(key, ByteString.copyFrom(new byte[1 << 20])));
    same(keysOf(client.scanPrefix(bytes("java/large-000"))), keys.subList(0, 10));
    String refusal = "";
    try {
      client.batchGet(new ArrayList<>(Collections.nCopies(200, keys.get(0))));
    } catch (RuntimeException error) {
      refusal = rootOf(error).toString();
    }
    same(refusal.contains("ask for fewer keys") ? "" : "not refused with its reason: " + refusal, "");
    client.deletePrefix(bytes("java/large-"));
  }

  /**
   * Runs the load. The scanner has a session of its own: if a region changes between a store's answer and this client's next
   * look into its cache, and another thread refreshes the cache, the scan goes on at the wrong key.
   */
  private static void load(RawKVClient shared, RawKVClient scanner, RawKVClient outdated) throws Exception {
    Queue<ByteString> acknowledged = new ConcurrentLinkedQueue<>();
    AtomicLong done = new AtomicLong();
    AtomicLong failed = new AtomicLong();
    AtomicLong scans = new AtomicLong();
    AtomicLong failedScans = new AtomicLong();
    List<Future<?>> tasks = new ArrayList<>();
    scanSpan(outdated);
    tasks.add(repeat(failedScans, () -> {
      scanSpan(scanner);
      scans.incrementAndGet();
    }));
    for (int writer = 0; writer < WRITERS; writer++) {
      String prefix = "java/load-" + writer + "-";
      AtomicLong number = new AtomicLong();
      tasks.add(repeat(failed, () -> {
        ByteString key = bytes(prefix + number.getAndIncrement());
        shared.put(key, key);
        acknowledged.add(key);
        if (done.incrementAndGet() % 100 == 0) {
          System.out.println("a hundred more");
        }
      }));
    }
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    while ("scan".equals(input.readLine())) {
      Future<?> scan = THREADS.submit(() -> scanSpan(outdated));
      outdated.get(SPAN.get(0));
      scan.get();
      System.out.println("scanned");
    }
    isStopped = true;
    for (Future<?> task : tasks) {
      task.get();
    }
    List<KvPair> found = shared.batchGet(new ArrayList<>(acknowledged));
    same(found.stream().filter(pair -> pair.getKey().equals(pair.getValue())).count(), done.get());
    same(done.get() > 0 && scans.get() > 0, true);
    System.out.printf("end: %s acknowledged, %s failed, %s scans, %s failed%n", done, failed, scans, failedScans);
  }

  /** Repeats a call until the end. It may fail, but not with a defect that a store's answer has caused in the client. */
  private static Future<?> repeat(AtomicLong failures, Runnable call) {
    return THREADS.submit(() -> {
      while (!isStopped) {
        try {
          call.run();
        } catch (RuntimeException error) {
          if (rootOf(error) instanceof NullPointerException) {
            throw error;
          }
          System.err.println(rootOf(error));
          failures.incrementAndGet();
        }
      }
    });
  }

  private static void scanSpan(RawKVClient client) {
    List<ByteString> keys = keysOf(client.scan(bytes("java/span-"), bytes("java/span-~"), 5_000));
    same(keys.size(), SPAN.size());
    same(keys, SPAN);
  }

  private static Throwable rootOf(Throwable error) {
    return error.getCause() == null ? error : rootOf(error.getCause());
  }

  private static ByteString bytes(String text) {
    return ByteString.copyFromUtf8(text);
  }

  private static List<ByteString> numbered(String prefix) {
    return IntStream.range(0, 1_000).mapToObj(at -> bytes(String.format("%s%04d", prefix, at))).toList();
  }

  private static Map<ByteString, ByteString> toThemselves(List<ByteString> keys) {
    return keys.stream().collect(Collectors.toMap(key -> key, key -> key));
  }

  private static List<ByteString> keysOf(List<KvPair> pairs) {
    return pairs.stream().map(KvPair::getKey).toList();
  }

  private static <T> void same(T got, T wanted) {
    if (!got.equals(wanted)) {
      throw new AssertionError(got + " instead of " + wanted);
    }
  }
}
