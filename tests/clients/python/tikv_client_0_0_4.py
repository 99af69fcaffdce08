"""PyPI's unmodified `tikv-client` against real stores.

The arguments are addresses of stores. The program tries every raw call that the client has. Then it writes until it reads a
line from standard input, and prints a line for each hundred writes. In the meantime the test splits and merges regions,
and moves and kills leaders. In the end every acknowledged write must be there.

The program also scans all the time, and each scan must return each key once and in order. A scan may raise an exception
instead, unless SCANS=whole is in the environment: this client's scans never look a region up again, so they fail while the
store that they ask is down. The program then reads the keys, which updates the client's knowledge of the regions.
"""

import asyncio
import contextlib
import os
import sys

from tikv_client.asynchronous import RawClient


async def points(client):
    assert await client.get(b"py/absent") is None
    for key in (b"py/a", b""):
        await client.put(key, b"1")
        assert await client.get(key) == b"1"
        await client.delete(key)
        assert await client.get(key) is None


async def batches_and_scans(client):
    pairs = {b"py/scan-%04d" % at: b"value-%d" % at for at in range(1000)}
    keys = sorted(pairs)
    await client.batch_put(pairs)
    assert dict(await client.batch_get(keys)) == pairs
    start, end = b"py/scan-", b"py/scan-~"
    assert await client.scan(start, end, 2000) == [(key, pairs[key]) for key in keys]
    assert await client.scan_keys(start, end, 10) == keys[:10]
    assert await client.scan(end, start, 10) == []
    await client.batch_delete(keys[:100])
    assert await client.scan_keys(start, end, 1) == keys[100:101]
    await client.delete_range(start, end)
    assert await client.scan_keys(start, end, 1) == []


SPAN = {b"py/span-%04d" % at: b"value-%d" % at for at in range(1000)}


async def scan_span(client):
    """Returns whether the scan has succeeded."""
    try:
        found = await client.scan(b"py/span-", b"py/span-~", 2000)
    except Exception as error:
        print(error, file=sys.stderr)
        with contextlib.suppress(Exception):
            await client.batch_get(sorted(SPAN))
        return False
    assert found == sorted(SPAN.items()), f"a scan gives {len(found)} pairs"
    return True


async def scan_on(client, stopped):
    results = []
    while not stopped.is_set():
        results.append(await scan_span(client))
        await asyncio.sleep(0.01)
    # One of the stores may only just have started.
    for _ in range(100):
        if await scan_span(client):
            break
        await asyncio.sleep(0.1)
    else:
        raise AssertionError("nothing changes any more, and scans fail")
    assert await client.scan_keys(b"py/span-", b"py/span-0000", 10) == [], "nothing lies there"
    assert any(results), "every scan failed"
    if os.environ.get("SCANS") == "whole":
        assert all(results), f"{results.count(False)} scans failed"
    print("end:", results.count(True), "scans,", results.count(False), "failed")


async def load(client):
    stopped = asyncio.Event()
    acknowledged, failed = [], 0

    async def write(writer):
        nonlocal failed
        at = 0
        while not stopped.is_set():
            key = b"py/load-%d-%d" % (writer, at)
            at += 1
            try:
                await client.put(key, key)
                acknowledged.append(key)
                if len(acknowledged) % 100 == 0:
                    print("a hundred more", flush=True)
            except Exception as error:
                print(error, file=sys.stderr)
                failed += 1

    await client.batch_put(SPAN)
    writers = [asyncio.create_task(write(writer)) for writer in range(4)]
    scanner = asyncio.create_task(scan_on(client, stopped))
    line = await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)
    assert line, "the test is gone"
    stopped.set()
    await asyncio.gather(*writers)
    await scanner
    for at in range(0, len(acknowledged), 500):
        keys = acknowledged[at : at + 500]
        assert dict(await client.batch_get(keys)) == {key: key for key in keys}
    assert acknowledged, "nothing was written"
    print("end:", len(acknowledged), "acknowledged,", failed, "failed")


async def main():
    client = await RawClient.connect(sys.argv[1:])
    await points(client)
    await batches_and_scans(client)
    await load(client)


asyncio.run(main())
