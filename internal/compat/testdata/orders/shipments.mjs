// The application of shipments.py, in a queue of its own.
import { setTimeout as sleep } from "node:timers/promises";
import { App, Reject } from "mortarmq";
import pg from "pg";

const queue = "shipments-typescript";
const app = new App();
const db = new pg.Pool();

async function insert(connection, statement, ...values) {
  const { rows } = await connection.query(`${statement} RETURNING id`, values);
  return rows[0].id;
}

async function notedStep(job, shipment, name) {
  const noteRun = "INSERT INTO runs (shipment, step) VALUES ($1, $2)";
  const run = await job.step(name, async () => {
    const id = await insert(db, noteRun, shipment, name);
    await job.write(id);
    return id;
  });
  const noteReturn = "UPDATE runs SET returns = returns + 1 WHERE (id, shipment, step) = ($1, $2, $3)";
  const { rowCount } = await db.query(noteReturn, [run, shipment, name]);
  if (rowCount !== 1) throw new Reject(`${name} returned ${run}, which is none of its runs`);
}

const pack = app.task("pack", { queue }, async ({ shipment }, job) => {
  await notedStep(job, shipment, "pack");
  return shipment;
});

const ship = app.task("ship", { queue }, async ({ shipment }, job) => {
  await job.write("begun");
  await notedStep(job, shipment, "charge");
  const packed = await job.call("child", pack, { shipment });
  await job.wait("pause", `${1 + (shipment % 3)}s`);
  await notedStep(job, shipment, "send");
  const arrived = await job.waitForSignal("arrived", { timeout: "1d" });
  if (packed !== shipment || arrived !== shipment) {
    throw new Reject(`${shipment} got the result ${packed} and the signal ${arrived}`);
  }
  await notedStep(job, shipment, "close");
});

app.task("quote", { queue }, () => 7);

async function publish() {
  const outbox = await db.connect();
  while (true) {
    await sleep(100);
    const overloaded = await outbox.query("SELECT 1 FROM overloaded WHERE queue = $1", [queue]);
    if (overloaded.rowCount > 0) continue;
    await outbox.query("BEGIN");
    const shipment = await insert(outbox, "INSERT INTO shipments (queue) VALUES ($1)", queue);
    await ship.publish({ shipment }, { outbox, unique: String(shipment), key: String(shipment % 4) });
    await outbox.query("COMMIT");
  }
}

if (process.argv[2] === "publish") await publish();
else await app.work({ [queue]: 8 });
