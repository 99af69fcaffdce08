"""The transactions of PyPI's unmodified `tikv-client` against real stores.

The arguments are addresses of stores. The program moves money between accounts until it reads a line from standard input, and
prints a line for each hundred transfers. The accounts must sum to zero in every snapshot, and in the end every acknowledged
transfer must have its receipt. A call may fail while a store is down.
"""

import asyncio
import itertools
import os
import random
import sys

from tikv_client.asynchronous import TransactionClient

# This client has no rollback, and panics if an open transaction is dropped. So those stay here.
OPEN = []


async def transfer(client, receipt, is_pessimistic):
    txn = await client.begin(pessimistic=is_pessimistic)
    OPEN.append(txn)
    for at, amount in zip(sorted(random.sample(range(1000), 2)), (-1, 1)):
        key = b"py/span-%04d" % at
        value = await (txn.get_for_update(key) if is_pessimistic else txn.get(key))
        await txn.put(key, b"%d" % (int(value or 0) + amount))
    await txn.put(receipt, b"1")
    await txn.commit()
    OPEN.remove(txn)


async def read(client, keys):
    snapshot = client.snapshot(await client.current_timestamp(), pessimistic=False)
    return dict(await snapshot.batch_get(keys))


async def total(client):
    return sum(map(int, (await read(client, [b"py/span-%04d" % at for at in range(1000)])).values()))


async def main():
    client = await TransactionClient.connect(sys.argv[1:])
    end, receipts = asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline), []
    for turn in itertools.takewhile(lambda _: not end.done(), itertools.count()):
        receipt, found = b"py/load-0-%d" % turn, 0
        try:
            await transfer(client, receipt, turn % 2 == 0)
            receipts.append(receipt)
            if len(receipts) % 100 == 0:
                print("a hundred more", flush=True)
                found = await total(client)
        except Exception as error:
            print(f"turn {turn}: {error}"[:300], file=sys.stderr)
        assert found == 0, found
    assert await total(client) == 0
    assert len(await read(client, receipts)) == len(receipts)
    snapshot = client.snapshot(await client.current_timestamp(), pessimistic=False)
    assert await snapshot.scan_keys(b"py/load-0-0", b"py/load-0-1", 10) == [b"py/load-0-0"]
    print(f"end: {len(receipts)} acknowledged", flush=True)
    os._exit(0)


asyncio.run(main())
