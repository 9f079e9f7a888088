"""Three processes of cart.py contend for its lock, while holders and voters are killed and paused.

The namespace's history then shows whether each order was written with the token that the lock had at that moment.

Usage: locks.py PID_OF_PHOTON_UP
"""

import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import cart
import grpc
import kvrpc_pb2 as kv

VOTERS = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]
CREDENTIALS = ("data/pki/ca.crt", "cart.token")
LOCK = b"order-lock"
TTL_S = 3
TIMEOUT_S = 90


def wait_until(what: str, condition: Callable[[], Any]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


class Contender:
    """A process of the example, and the lines that it has printed."""

    def __init__(self, first_voter: int) -> None:
        voters = ",".join(VOTERS[first_voter:] + VOTERS[:first_voter])
        options = ["--orders", "1000", "--work-s", "0.3", "--ttl-s", str(TTL_S)]
        command = [sys.executable, "-B", cart.__file__, voters, *CREDENTIALS, "carts", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.lines: list[str] = []
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout or []:
            self.lines.append(line.strip())

    def orders(self) -> int:
        return sum(line.startswith("placed") for line in self.lines)

    def token(self) -> int:
        """Returns the token of the order that it is preparing, or 0."""
        words = self.lines[-1].split() if self.lines else [""]
        return int(words[-1]) if words[0] == "preparing" else 0

    def kill(self) -> None:
        assert self.process.poll() is None, f"a process of the example ended after {self.lines[-3:]}"
        self.process.kill()
        self.process.wait()
        self.reader.join()


class Contest:
    """The running and the killed processes."""

    def __init__(self, db: cart.Database) -> None:
        self.db = db
        self.running = [Contender(index) for index in range(3)]
        self.killed: list[Contender] = []

    def lock_version(self) -> int:
        return self.db.call("Get", kv.GetRequest(key=LOCK)).version

    def wait_for_orders(self, contenders: list[Contender]) -> None:
        """Waits until each of them has placed another order."""
        before = [(contender, contender.orders()) for contender in contenders]
        wait_until("each process places an order", lambda: all(one.orders() > count for one, count in before))

    def pause_holder(self) -> Contender:
        """Stops a process between taking the lock and writing with it."""

        def paused() -> bool:
            nonlocal holder
            for holder in self.running:
                token = holder.token()
                if token:
                    holder.process.send_signal(signal.SIGSTOP)
                    if self.lock_version() == token:
                        return True
                    holder.process.send_signal(signal.SIGCONT)
            return False

        holder = self.running[0]
        wait_until("a process holds the lock", paused)
        return holder

    def kill_holder(self) -> None:
        holder = self.pause_holder()
        holder.kill()
        self.killed.append(holder)
        index = self.running.index(holder)
        self.running[index] = Contender(index)

    def outlast_holder(self) -> bool:
        """Pauses a holder until the others have had the lock. Returns whether its write was then refused."""
        holder = self.pause_holder()
        count = len(holder.lines)
        self.wait_for_orders([other for other in self.running if other is not holder])
        holder.process.send_signal(signal.SIGCONT)
        wait_until("the paused holder reports", lambda: len(holder.lines) > count)
        return holder.lines[count] == "lost the lock"


def serves(voter: Any) -> bool:
    try:
        voter.Get(kv.GetRequest(namespace="carts", key=LOCK), timeout=1)
    except grpc.RpcError:
        return False
    return True


@contextmanager
def failed_voter(db: cart.Database, index: int, fault: signal.Signals) -> Iterator[None]:
    """Signals a voter, and pauses the process that would restart it."""
    supervisor = int(sys.argv[1])
    voter = int(subprocess.check_output(["pgrep", "-P", str(supervisor), "-f", f"flaredb-{index + 1}.toml"]))
    os.kill(supervisor, signal.SIGSTOP)
    os.kill(voter, fault)
    yield
    assert not serves(db.voters[index])
    os.kill(voter, signal.SIGCONT)
    os.kill(supervisor, signal.SIGCONT)
    wait_until("the voter is back", lambda: serves(db.voters[index]))


def check_history(history: list[kv.WatchResponse], contenders: list[Contender]) -> int:
    """Returns the number of orders."""
    token = 0
    orders = {}
    for response in history:
        events = {event.key: event for event in response.events}
        for key, event in events.items():
            if key.startswith(b"orders/"):
                assert token and event.value == b"token %d" % token, f"{event} while the token was {token}"
                assert key == b"orders/%d" % (len(orders) + 1), f"{key!r} follows order {len(orders)}"
                orders[len(orders) + 1] = token
        if LOCK in events:
            assert events[LOCK].previous_version == token, f"the watch missed a change before {response}"
            token = response.revision if events[LOCK].HasField("value") else 0
    assert token == 0, "the lock is held"
    for contender in contenders:
        for line, outcome in zip(contender.lines, contender.lines[1:]):
            if line.startswith("preparing"):
                _, _, number, _, _, used = line.split()
                is_stored = orders.get(int(number)) == int(used)
                assert is_stored == outcome.startswith("placed"), f"{line}, {outcome}, but stored: {is_stored}"
    return len(orders)


def check_lost_response(db: cart.Database) -> None:
    """The first voter applies an increment, but its response never arrives."""

    class Timeout(grpc.RpcError):
        def code(self) -> grpc.StatusCode:
            return grpc.StatusCode.DEADLINE_EXCEEDED

    class Unanswered:
        def CompareAndSwap(self, request: kv.CasRequest, timeout: float) -> None:
            assert first.CompareAndSwap(request, timeout=TIMEOUT_S).success
            raise Timeout

    first = db.voters[db.current]
    index = db.current
    db.voters[index] = Unanswered()
    cart.increment(db, b"once")
    db.voters[index] = first
    assert db.call("Get", kv.GetRequest(key=b"once")).value == b"1"


def check_reread(db: cart.Database) -> None:
    """A follower whose revision has left the history reads the records again."""

    def is_compacted() -> bool:
        db.call("Commit", kv.CommitRequest(writes=[kv.Write(key=b"filler", put=bytes(16_000))]))
        try:
            next(db.watch(b"", revision))
        except grpc.RpcError as error:
            return error.code() == grpc.StatusCode.OUT_OF_RANGE
        return False

    cart.increment(db, b"ada/book")
    _, revision = db.scan(b"ada/")
    carts = db.follow(b"ada/")
    assert next(carts) == {b"ada/book": b"1"}
    db.call("Commit", kv.CommitRequest(writes=[kv.Write(key=b"ada/book", delete=True)]))
    cart.increment(db, b"ada/pen")
    wait_until("the history is compacted", is_compacted)
    assert next(carts) == {b"ada/pen": b"1"}


def main() -> None:
    db = cart.Database(VOTERS, *CREDENTIALS, "carts")
    wait_until("every voter knows the token", lambda: all(map(serves, db.voters)))
    _, start = db.scan(b"")
    watched: queue.SimpleQueue[kv.WatchResponse] = queue.SimpleQueue()
    watcher = cart.Database(VOTERS, *CREDENTIALS, "carts")
    threading.Thread(target=lambda: list(map(watched.put, watcher.watch(b"", start))), daemon=True).start()

    contest = Contest(db)
    contest.wait_for_orders(contest.running)
    # A write can be on its way when its process is paused.
    wait_until("a paused holder loses the lock", contest.outlast_holder)
    # One of the killed voters is the leader, since leadership moves only when it fails.
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        for index in range(len(VOTERS)):
            contest.kill_holder()
            with failed_voter(db, index, fault):
                contest.wait_for_orders(contest.running)
                wait_until("a paused holder loses the lock", contest.outlast_holder)
    contest.pause_holder()
    for contender in contest.running:
        contender.kill()
    wait_until("the lock is free", lambda: contest.lock_version() == 0)

    end = db.call("Commit", kv.CommitRequest(writes=[kv.Write(key=b"end", put=b"")])).revision
    history = [watched.get(timeout=TIMEOUT_S)]
    while history[-1].revision < end:
        history.append(watched.get(timeout=TIMEOUT_S))
    stored = db.watch(b"", start)
    assert history == [next(stored) for _ in history], "the watch that lived through the faults differs"
    contenders = contest.running + contest.killed
    orders = check_history(history, contenders)
    refused = sum(contender.lines.count("lost the lock") for contender in contenders)
    print(f"{orders} orders, {len(contest.killed) + 1} holders killed, {refused} writes with an old token refused")

    small = cart.Database(VOTERS, *CREDENTIALS, "small")
    check_lost_response(small)
    check_reread(small)


if __name__ == "__main__":
    main()
