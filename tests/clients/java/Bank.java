import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.stream.IntStream;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiConfiguration.ReplicaRead;
import org.tikv.common.TiSession;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.kvproto.Kvrpcpb.KvPair;
import org.tikv.shade.com.google.protobuf.ByteString;
import org.tikv.txn.KVClient;
import org.tikv.txn.TwoPhaseCommitter;

/**
 * The transactions of the unmodified stock Java client against real stores.
 *
 * <p>The arguments are addresses of stores. The program moves money between accounts until standard input has a line, and
 * prints a line for each hundred transfers. The accounts must sum to zero in every snapshot, and in the end every acknowledged
 * transfer must have its receipt. A transfer may fail while a store is down. With KEYSPACE it uses API V2.
 */
public final class Bank {
  private static final int PATIENCE_MS = 60_000;
  private static final boolean HAS_KEYSPACE = System.getenv("KEYSPACE") != null;

  private final TiSession session;
  private final KVClient reader;
  private final Random random = new Random();

  private Bank(String[] addresses, ReplicaRead replicas) {
    TiConfiguration settings = TiConfiguration.createDefault(String.join(",", addresses));
    if (HAS_KEYSPACE) {
      settings.setApiVersion(TiConfiguration.ApiVersion.V2);
    }
    settings.setReplicaRead(replicas);
    // The warm-up sends raw requests, which a cluster of `--keys txn` refuses.
    settings.setWarmUpEnable(false);
    settings.setTimeout(3_000);
    session = TiSession.create(settings);
    reader = session.createKVClient();
  }

  public static void main(String[] addresses) {
    // The client's own threads would keep the process alive.
    try {
      Bank bank = new Bank(addresses, ReplicaRead.LEADER);
      for (ReplicaRead replicas : List.of(ReplicaRead.FOLLOWER, ReplicaRead.LEADER_AND_FOLLOWER)) {
        new Bank(addresses, replicas).follow(bank, "java/" + replicas + "-");
      }
      bank.work();
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  /** Reads each transfer of the writer at once. No batch get: this client sends it to the leader's store with a follower's peer. */
  private void follow(Bank writer, String prefix) {
    for (int turn = 0; turn < 10; turn++) {
      ByteString receipt = ByteString.copyFromUtf8(prefix + turn);
      writer.transfer(receipt);
      if (reader.get(receipt, now()).isEmpty()) {
        throw new AssertionError("a replica lacks " + receipt.toStringUtf8());
      }
      if (!HAS_KEYSPACE) {
        audit();
      }
    }
  }

  private void work() throws java.io.IOException {
    List<ByteString> receipts = new ArrayList<>();
    for (int turn = 0; System.in.available() == 0; turn++) {
      ByteString receipt = ByteString.copyFromUtf8("java/load-0-" + turn);
      try {
        transfer(receipt);
      } catch (RuntimeException error) {
        continue;
      }
      receipts.add(receipt);
      if (receipts.size() % 100 == 0) {
        audit();
        System.out.println("a hundred more");
      }
    }
    audit();
    if (read(receipts).size() != receipts.size()) {
      throw new AssertionError("an acknowledged transfer is lost");
    }
    System.out.println("end: " + receipts.size() + " acknowledged");
  }

  private void transfer(ByteString receipt) {
    long start = now();
    int first = random.nextInt(999);
    int second = first + 1 + random.nextInt(999 - first);
    List<BytePairWrapper> pairs = List.of(changed(first, -1, start), changed(second, 1, start));
    byte[] primary = receipt.toByteArray();
    TwoPhaseCommitter committer = new TwoPhaseCommitter(session, start, 3_000);
    try {
      committer.prewritePrimaryKey(ConcreteBackOffer.newCustomBackOff(PATIENCE_MS), primary, new byte[] {'1'});
      committer.prewriteSecondaryKeys(primary, pairs.iterator(), PATIENCE_MS);
      long commit = now();
      committer.commitPrimaryKey(ConcreteBackOffer.newCustomBackOff(PATIENCE_MS), primary, commit);
      committer.commitSecondaryKeys(
          pairs.stream().map(pair -> new ByteWrapper(pair.getKey())).iterator(), commit, PATIENCE_MS);
    } finally {
      try {
        committer.close();
      } catch (Exception error) {
        throw new AssertionError(error);
      }
    }
  }

  private BytePairWrapper changed(int at, int amount, long start) {
    long balance = balance(reader.get(account(at), start)) + amount;
    return new BytePairWrapper(account(at).toByteArray(), ByteString.copyFromUtf8("" + balance).toByteArray());
  }

  private void audit() {
    // With API V2 this client leaves the keyspace in the keys of a scan, and so misplaces the scan's end.
    List<KvPair> accounts = HAS_KEYSPACE
        ? read(IntStream.range(0, 1000).mapToObj(Bank::account).toList())
        : reader.scan(account(0), account(1000), now());
    long sum = accounts.stream().mapToLong(pair -> balance(pair.getValue())).sum();
    if (sum != 0) {
      throw new AssertionError("the accounts sum to " + sum);
    }
  }

  private List<KvPair> read(List<ByteString> keys) {
    return reader.batchGet(ConcreteBackOffer.newCustomBackOff(PATIENCE_MS), new ArrayList<>(keys), now());
  }

  private long now() {
    return session.getTimestamp().getVersion();
  }

  private static ByteString account(int at) {
    return ByteString.copyFromUtf8(String.format("java/span-%04d", at));
  }

  private static long balance(ByteString value) {
    return value.isEmpty() ? 0 : Long.parseLong(value.toStringUtf8());
  }
}
