"""Runs the examples of a release, and writes what they store into dumps. See README.md."""

import http.client
import json
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pymongo
import redis
from bson import json_util

RELEASE, BINARIES = sys.argv[1], Path(sys.argv[2])
MONGO = pymongo.MongoClient(os.environ["MONGODB_URI"])
REDIS = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
PASSWORD = "correct horse battery"


@contextmanager
def running(program: str, *arguments: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
    """A program that is killed with its workers at the end of the block, as in a crash."""
    process = subprocess.Popen(
        [BINARIES / program, *arguments],
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        yield process
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run(program: str, *arguments: str, **variables: str) -> str:
    command = [BINARIES / program, *arguments]
    return subprocess.check_output(command, env=os.environ | variables, text=True)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def dump(name: str, database: str) -> None:
    """Writes the database and the fences of Redis, one document a line, and removes both."""
    lines = [{"database": database}]
    for collection in sorted(MONGO[database].list_collection_names()):
        stored = MONGO[database][collection]
        indexes = [index for index in stored.list_indexes() if index["name"] != "_id_"]
        lines += [{"collection": collection, "index": index} for index in indexes]
        lines += [{"collection": collection, "document": document} for document in stored.find()]
    fences = sorted(REDIS.keys("*:fence"))
    lines += [{"key": key, "value": REDIS.get(key)} for key in fences]
    file = Path(__file__).parent / RELEASE / f"{name}.jsonl"
    file.parent.mkdir(exist_ok=True)
    options = json_util.CANONICAL_JSON_OPTIONS
    file.write_text("".join(json_util.dumps(line, json_options=options) + "\n" for line in lines))
    MONGO.drop_database(database)
    REDIS.delete(*fences)


def booking() -> None:
    database = ["--database", "dumped"]
    olga = "olga@example.org"
    run("booking", *database, "create-organiser", olga, BOOKING_ORGANISER_PASSWORD=PASSWORD)
    arguments = [*database, "--listen", "127.0.0.1:0", "--no-access-log"]
    arguments += ["--now", "2031-03-01T12:00:00Z"]
    with running("booking", *arguments, BOOKING_JWT_SECRET=secrets.token_hex(32)) as service:
        address = service.stdout.readline().split("http://")[1].strip()

        def call(method: str, path: str, token: str = "", body: Any = None, key: str = "") -> Any:
            headers = {"Content-Type": "application/json"}
            headers |= {"Authorization": f"Bearer {token}"} if token else {}
            headers |= {"Idempotency-Key": key} if key else {}
            connection = http.client.HTTPConnection(address)
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            assert response.status < 300, (path, response.read())
            return json.load(response)

        def login(email: str, password: str) -> str:
            return call("POST", "/login", body={"email": email, "password": password})["token"]

        def register(name: str, password: str) -> str:
            email = f"{name}@example.org"
            call("POST", "/register", body={"email": email, "password": password})
            return login(email, password)

        def slot(title: str, day: str, key: str = "") -> str:
            body = {"title": title, "starts": f"{day}T09:00:00Z", "ends": f"{day}T10:00:00Z"}
            return "/slots/" + call("POST", "/slots", organiser, body, key)["id"]

        organiser = login(olga, PASSWORD)
        ann = register("ann", PASSWORD)
        zoe = register("zoe", "twelve cafe\u0301s please")
        call("POST", slot("Yoga", "2031-03-10") + "/book", ann)
        call("POST", slot("Cafe\u0301", "2031-03-10") + "/book", zoe)
        cancelled = slot("Piano", "2031-03-11")
        call("POST", cancelled + "/book", ann)
        call("DELETE", cancelled + "/booking", ann)
        slot("Massage", "2031-03-11", key="massage")
        series = {"title": "Tennis", "day": "2031-03-29", "until": "2031-03-31"}
        series |= {"from": "09:00", "to": "10:00", "zone": "Europe/Berlin", "repeat": "daily"}
        call("POST", "/series", organiser, series, key="tennis")
    dump("booking", "dumped")


def hostel() -> None:
    arguments = ["--database", "dumped", "--rooms", "3", "--capacity", "4"]
    run("hostel", *arguments, "--students", "8", "--chaos", "0.4")
    with running("hostel", *arguments, "--students", "12", "--seed", "2", "--payment-time", "1s"):
        wait_until(lambda: MONGO.dumped.payments.find_one({"open": True, "state": "authorised"}))
    dump("hostel", "dumped")


def seckill() -> None:
    arguments = ["--keep", "--buyers", "4", "--items", "2", "--stock", "5"]

    def database() -> str:
        return next((name for name in MONGO.list_database_names() if "seckill_" in name), "")

    def dump_crash(name: str, mode: str, field: str) -> None:
        def pending() -> object:
            return database() and MONGO[database()].items.find_one({field: {"$exists": True}})

        crash = ["--mode", mode, "--processes", "2", "--crash-after", "item-update"]
        with running("seckill", *arguments, *crash):
            wait_until(pending)
            # A sale that is under way is complete by then; that of the crashed worker is not.
            time.sleep(1)
            assert pending()
        dump(name, database())

    run("seckill", *arguments)
    dump("seckill", database())
    dump_crash("seckill-crashed", "fenced", "pending")
    dump_crash("seckill-crashed-group", "combined", "pending_group")


def shop() -> None:
    with running("shop", LISTEN="127.0.0.1:0") as service:
        address = service.stdout.readline().split("http://")[1].strip()
        headers = {"Content-Type": "application/json"}

        for order, buyer, quantity in [("a", "ann", 3), ("b", "ann", 2), ("c/1", "zoe\u0308", 4)]:
            # If `orders` refuses the last order, it stays in the outbox, as after a crash.
            stays_in_outbox = order == "c/1"
            if stays_in_outbox:
                MONGO["shop"].command("collMod", "orders", validator={"buyer": "ann"})

            body = json.dumps({"id": order, "buyer": buyer, "quantity": quantity})
            connection = http.client.HTTPConnection(address)
            connection.request("POST", "/items/1/orders", body, headers)
            response = connection.getresponse()
            assert response.status == (500 if stays_in_outbox else 201), response.read()

    dump("shop", "shop")


EXAMPLES = {"booking": booking, "hostel": hostel, "seckill": seckill, "shop": shop}
for example in sys.argv[3:] or EXAMPLES:
    EXAMPLES[example]()
