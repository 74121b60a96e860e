"""A steady load of workflows, whose steps note each of their runs in PostgreSQL and in a stream.

The argument is "publish" or "work". The tables are in shipments_test.go.
"""

import sys
import time

import psycopg

import mortarmq

QUEUE = "shipments-python"
app = mortarmq.App()
db = psycopg.connect(autocommit=True)


def insert(statement: str, *values: object) -> int:
    [(new_id,)] = db.execute(statement + " RETURNING id", values)
    return new_id


def note_run(shipment: int, name: str) -> int:
    run = insert("INSERT INTO runs (shipment, step) VALUES (%s, %s)", shipment, name)
    mortarmq.current_job().write(run)
    return run


def noted_step(shipment: int, name: str) -> None:
    run = mortarmq.current_job().step(name, note_run, shipment, name)
    note_return = "UPDATE runs SET returns = returns + 1 WHERE (id, shipment, step) = (%s, %s, %s)"
    if db.execute(note_return, (run, shipment, name)).rowcount != 1:
        raise mortarmq.Reject(f"{name} returned {run}, which is none of its runs")


@app.task("pack", queue=QUEUE)
def pack(shipment: int) -> int:
    noted_step(shipment, "pack")
    return shipment


@app.task("ship", queue=QUEUE)
def ship(shipment: int) -> None:
    job = mortarmq.current_job()
    job.write("begun")
    noted_step(shipment, "charge")
    packed = job.call("child", pack, shipment)
    job.wait("pause", f"{1 + shipment % 3}s")
    noted_step(shipment, "send")
    arrived = job.wait_for_signal("arrived", timeout="1d", type=int)
    if packed != shipment or arrived != shipment:
        raise mortarmq.Reject(f"{shipment} got the result {packed} and the signal {arrived}")
    noted_step(shipment, "close")


@app.task("quote", queue=QUEUE)
def quote() -> int:
    return 7


def publish() -> None:
    while True:
        time.sleep(0.1)
        if db.execute("SELECT 1 FROM overloaded WHERE queue = %s", [QUEUE]).rowcount:
            continue
        with db.transaction():
            shipment = insert("INSERT INTO shipments (queue) VALUES (%s)", QUEUE)
            ship.options(outbox=db, unique=str(shipment), key=str(shipment % 4)).publish(shipment)


if sys.argv[1] == "publish":
    publish()
else:
    app.work(concurrency=8)
