// The bodies of handlers, for the checks that read a handler's text. Each has `args` and `job`.
// `api` stands for any service, `effect` counts its calls, and `logger` is the application's own.

/** Handlers that give the same result with and without replays. */
export const correct: Record<string, string> = {
  "sorts its input": `const items = [3, 1, 2];
    await job.options({ input: items }).step("a", () => api.save(items.sort()));
    return items.length`,
  "a driver adds _id": `const doc = { name: "anna" };
    await job.options({ input: doc }).step("a", () => api.insert(doc));
    return doc.name`,
  "sets a field that nothing reads": `const doc = { name: "anna" };
    await job.step("a", () => { doc._id = api.id(); api.save(doc) });
    return doc.name`,
  "counts for a log line": `let sent = 0;
    for (const id of [1, 2]) await job.step("mail-" + id, () => { api.mail(id); sent++ });
    const line = "sent " + sent;
    logger.info(line)`,
  "warns if a list has errors": `const errors = [];
    await job.step("a", () => { try { api.save() } catch (error) { errors.push(error) } });
    if (errors.length > 0) { job.log.warn(errors.join()); logger.error("failed", { errors }) }`,
  "an attribute in a nested template": `const title = "a";
    await job.step("a", () => api.mail(\`<p>\${String(\`<a title="\${title}">more</a>\`)}</p>\`));
    return title`,
  "returns the input that it modifies": `let lines = [];
    lines = await job.options({ input: lines }).step("a", () => (lines.push(120), lines));
    return lines`,
  "returns the cursor that it moves": `let cursor = 0;
    while (cursor < 2) ({ cursor } = await job.step("page-" + cursor, () => ({ cursor: ++cursor })));
    return cursor`,
  "changes a variable of the module": `await job.step("a", () => charges++); return charges >= 0`,
  "has a scratch variable": `let response;
    const first = await job.step("a", () => { response = { n: 0 }; return response.n });
    return first + await job.step("b", () => { response = { n: 1 }; return response.n })`,
  "reads a variable only before the step": `let token = "old";
    await job.step("a", () => api.save(token));
    await job.step("b", () => { token = api.login(); api.save(token) })`,
  "opens a connection on demand": `let pool;
    await job.step("a", async () => { if (!pool) { pool = api.connect(); await pool.query() } });
    return job.step("b", () => (pool ??= api.connect()).query())`,
  "opens it in a function": `let pool;
    async function db() { if (pool !== undefined) return pool; pool = await api.connect(); return pool }
    for (const id of [1, 2]) await job.step("row-" + id, async () => (await db()).query());
    if (pool) await pool.close()`,
  "keeps it in a field": `const context = { id: 1 };
    await job.step("a", () => (context.pool ??= api.connect()).query());
    await job.step("b", () => (context.pool ??= api.connect()).query(context.id))`,
  "cleans up": `let file, timer;
    try { await job.step("a", () => { file = "draft"; timer = setTimeout(api.save) }); clearTimeout(timer) }
    finally { if (file) await api.remove(file) }`,
  "rolls back": `let tx;
    try { return await job.step("a", () => (tx = api.connect()).query()) }
    catch (error) { tx?.rollback(); throw error }`,
  "calls a client's add and set": `const table = { add: (n) => n }, clients = { cache: api };
    await job.step("a", () => { table.add(1); clients.cache.set(1) });
    return table.add(1) + clients.cache.id()`,
  "changes a row that each run loads": `const user = structuredClone({ id: 1 });
    await job.step("a", () => { user.isPaid = true; api.save(user) });
    return api.save(user)`,
  "waives the check": `const memo = new Map();
    await job.options({ compare: false }).step("a", () => void memo.set("rate", 1));
    return memo.get("rate") ?? 1`,
  "shadows its variables": `let id = 1; const rows = [];
    await job.step("a", () => { let id; id = 2; [[]].forEach((rows) => rows.push(id)) });
    return id + rows.length`,
  "has two steps with one text": `{ let n = 0; await job.step("a", () => n++) }
    if (args.never) { let n = 0; await job.step("b", () => n++); return n }`,

  // These have the shapes of public workflows.
  "sums the results of batches": `let created = 0;
    for (const i of [0, 1]) created += (await job.step("batch-" + i, () => {
      let created = 0; const errors = [];
      for (const url of [1, 2]) try { api.save(url); created++ } catch { errors.push(url) }
      return { created, errors } })).created;
    return created`,
  "merges a report for each batch": `const report = { created: 0, errors: [] };
    for (const i of [0, 1]) {
      const part = await job.step("batch-" + i, () => {
        const own = { created: 0, errors: [] };
        if (api.save(i)) own.created++; else own.errors.push(i);
        return own });
      report.created += part.created; report.errors.push(...part.errors) }
    return report`,
  "indexes documents in slices": `const all = await job.step("split", () => {
      const docs = []; for (const n of [1, 2, 3]) docs.push({ n }); return docs });
    for (let i = 0; i < all.length; i += 2) {
      const slice = all.slice(i, i + 2);
      await job.step("index-" + i, () => api.save(slice.map((doc) => doc.n))) }
    return all.length`,
  "starts work for each user": `const results = [];
    for (const page of [[1], [2]]) results.push(...await job.step("users-" + page, () =>
      Promise.all(page.map(async (id) => {
        try { return { ok: await api.save(id) } } catch (error) { logger.error(error); return {} } }))));
    return results.filter(({ ok }) => ok).length`,
  "undoes a booking": `const undo = [];
    try {
      for (const part of ["flight", "hotel"]) {
        const id = await job.step(part, () => api.id());
        undo.unshift(() => job.step("cancel-" + part, () => api.remove(id))) }
      throw new Error("no car");
    } catch { for (const each of undo) await each() }`,
  "tracks an order's state": `let state = "new", isCancelled = false;
    const check = () => { if (isCancelled) throw new Error(state) };
    await job.step("reserve", () => api.save(state)); state = "reserved"; check();
    isCancelled = Boolean(await job.waitForSignal("cancel", { timeout: "1h" })); check();
    await job.step("charge", () => api.save(state)); state = "charged";
    return state`,
  "waits for a greeting": `await job.step("hello", () => api.mail());
    const isHeard = await job.waitForSignal("heard", { timeout: "1m" });
    return isHeard ? job.step("world", () => api.mail()) : "silent"`,
  "resumes a fetch": `let resume = 0;
    for (let attempt = 0; ; attempt++) {
      const result = await job.step("fetch-" + attempt, () => ({ resume: resume + 1 }));
      if (result.resume === 2) return attempt;
      resume = result.resume; await job.wait("pause", "1m") }`,
  "pages through keys": `let after = 0, scanned = 0;
    for (let page = 1; ; page++) {
      const rows = await job.step("keys-" + page, () => (after < 2 ? [after + 1] : []));
      if (rows.length === 0) return scanned;
      await job.step("match-" + page, () => { const found = []; found.push(...rows); return found.length });
      scanned += rows.length; after = rows.at(-1) }`,
  "retries a page": `let result, hasTried = false;
    for (let attempt = 1; !result?.ok; attempt++) {
      if (hasTried) await job.wait("space", "1m");
      hasTried = true;
      result = await job.step("page-" + attempt, () => {
        try { return { ok: attempt > 1 } } catch (error) { return { reason: error.message } } }) }
    return result`,
  "observes sources": `let changed = 0; const errors = [];
    for (const source of ["a", "b"]) try {
      if (!await job.step("fetch-" + source, () => api.save(source))) continue;
      changed += 1 } catch (error) { errors.push(error.message) }
    return { changed, errors }`,
  "interprets a graph of steps": `const graph = { a: { next: "b", delay: "1h" }, b: {} };
    for (let at = "a", index = 0; at; index++) {
      const node = graph[at];
      if (node.delay) await job.wait("wait-" + index, node.delay);
      await job.step("node-" + index, () => api.save({ at, output: { waited: node.delay } }));
      at = node.next }`,
  "notifies each carer": `const message = ["feed", args.fed && "again"].filter(Boolean).join(" ");
    for (const { id } of [{ id: 1 }, { id: 2 }])
      await job.step("notify-" + id, async () => { const sent = await api.mail(message); api.save({ sent, id }) })`,
  "refills keys": `const keys = [{ id: 1, amount: 5 }];
    logger.info(keys.length);
    for (const key of keys) {
      await job.step("refill-" + key.id, () => api.update(keys).set({ left: key.amount }));
      await job.step("audit-" + key.id, () => api.save(key)) }`,
  "writes a course": `const modules = [{ id: 1 }, { id: 2 }];
    for (const { id } of modules) {
      const { links } = await job.step("links-" + id, () => { const links = [api.id()]; return { links } });
      await job.step("save-" + id, () => api.save({ id, links })) }
    return { modules }`,

  // These keep a promise, and await it later.
  "awaits a wait later": `const pause = job.wait("pause", "1h"), steps = [];
    [1, 2].forEach((n) => steps.push(job.step("step-" + n, () => n)));
    await pause; return Promise.all(steps)`,
  "may have no promise": `let first; const second = args.never ? null : job.step("b", api.id);
    if (!first) first = job.step("a", api.id);
    if (first) await first;
    return second === null ? 0 : await second`,
  "replaces a promise by its result": `let ok = job.step("a", api.id); ok = await ok; return ok ? 1 : 0`,
  "tests a promise before it awaits it": `const id = job.step("a", api.id); if (id) await id`,
  "shares a promise": `let id; const once = () => (id ??= job.step("a", api.id));
    const other = () => id || (id = job.step("a", api.id));
    return await once() + await other()`,
  "has another variable called job": `await job.step("a", api.id);
    for (const job of [{ call: () => true }]) if (job.call()) return "called"`,
  "awaits the forEach of a stream": `await api.stream(["a"]).forEach(async (id) => { await job.step(id, api.id) })`,
  "logs a promise": `const id = job.step("a", api.id), line = \`began \${id}\`;
    logger.info(line); logger.debug(\`still \${id}\`, "is " + id, JSON.stringify({ id })); return \`order \${await id}\``,
  "gives a promise to a tag": `const id = job.step("a", api.id), sql = (_, ...values) => Promise.all(values);
    return sql\`select \${id}\``,
  "prints what has replaced a promise": `let id = job.step("a", api.id); id = await id; return \`order \${id}\``,
  "keeps promises in an object": `const all = { id: job.step("a", api.id) }; return JSON.stringify({ id: await all.id })`,
  "awaits a map too early": `const steps = await [1, 2].map((n) => job.step("a" + n, api.id));
    await Promise.all(steps); await Promise.all(await [1, 2].map(async (n) => { await job.step("b" + n, api.id) }))`,
  "awaits the items of a map": `for (const step of [1, 2].map((n) => job.step("a" + n, api.id))) await step`,
  "awaits a group later": `const group = Promise.all([job.step("a", api.id), ...[1].map((n) => job.wait("w" + n, "1h"))]);
    await job.step("b", api.id); await group`,
  "only observes a group": `const a = job.step("a", api.id), b = job.step("b", api.id);
    void Promise.allSettled([a, b]); return await a + await b`,
  "counts a group down": `const { promise, resolve, reject } = Promise.withResolvers(); let left = 2;
    [1, 2].map(async (n) => { try { await job.step("a" + n, api.id); if (--left === 0) resolve() } catch (error) { reject(error) } });
    await promise`,
  "awaits the map of a library": `const each = api.pool([1, 2]);
    await each.map(async (n) => { await job.step("a" + n, api.id) })`,
  "searches streams": `const isWanted = async (id) => await job.step(id, api.id);
    for (const rows of [api.stream(["a"])]) if (!await rows.some(isWanted)) throw new Error("none");
    return api.stream(["b"]).filter(isWanted).toArray()`,
  "filters by results": `const flags = await Promise.all([1, 2].map(async (n) => await job.step("a" + n, api.id)));
    return [1, 2].filter((_, i) => flags[i])`,
  "awaits its own functions": `const check = (n) => job.step("a" + n, api.id); function pause() { return job.wait("w", "1h") }
    if (await check(1)) await pause(); const later = check(2); if (later) await later`,
  "has a function that may make no call": `const load = (n) => n > 1 ? job.step("a" + n, api.id) : undefined;
    const first = load(1); if (first) await first; if (load(0)) return; return await (load(2) ?? 0)`,
  "falls back on a value": `const load = () => args.never ? undefined : job.step("a", api.id); return await (load() ?? 0)`,
  "begins a shared wait early": `let wait; function pause() { wait ??= job.wait("w", "1h"); return wait }
    pause(); await job.step("a", api.id); await pause()`,
  "awaits an assignment": `let wait; await (wait = job.wait("w", "1h"))`,

  // These leave calls in the background.
  "drops steps": `job.step("a", api.id); [1, 2].map((n) => job.step("b" + n, api.id)); await job.step("c", api.id)`,
  "chains to waits in the background": `void job.wait("remind", "1h").then(() => logger.info("late"));
    void job.waitForSignal("stop").catch(logger.error); await job.wait("pause", "2h")`,
  "chains to a group in the background": `void Promise.all([1, 2].map((n) => job.step("a" + n, api.id))).catch(logger.error);
    await job.wait("pause", "1h")`,
  "listens in the background": `let isStopped = false;
    async function listen() { await job.waitForSignal("stop"); isStopped = true }
    void listen(); await job.wait("pause", "1h"); return isStopped`,
};

/** Handlers that lose a change in a replay. */
export const lossy: Record<string, string> = {
  "an id for a later step": `let orderId;
    await job.step("create", () => void (orderId = "order-17"));
    return job.step("ship", () => api.save(orderId))`,
  "a list that is counted for coverage": `const ids = (api.id(), []);
    await job.step("create", () => void ids.push(17)); return ids.length`,
  "a map that inserts on demand": `const byOwner = new Map();
    await job.step("create", () => void byOwner.getOrInsert("anna", []).push(17));
    return byOwner.size`,
  "a list": `const receipts = [];
    await job.step("pay", () => {
      if (receipts.length > 1) throw new Error("they are paid");
      for (const name of ["anna", "bert"]) receipts.push(name) });
    return { all: [...receipts] }`,
  "a field, in a named function": `const state = { order: { total: 0 } };
    const add = () => (state.order.total += 120);
    await job.step("add", add); return state`,
  "a step behind a wrapper": `const timed = (name, run) => job.options({ timeout: "1m" }).step(name, run);
    let id; await timed("create", () => { if (!args.never) id = api.id() }); return id`,
  "the condition of a loop": `let round = 0, isPaid = false;
    while (!isPaid && round < 3) await job.step("poll-" + round++, () => (isPaid = true))`,
  "its input": `const lines = [];
    await job.options({ input: lines }).step("collect", () => lines.push("a")); return lines`,
  "errors, under a condition": `const errors = [];
    await job.step("import", () => { for (const row of [{}]) if (!row.email) errors.push(row) });
    return errors.length ? "partial" : "done"`,
  "counts in a report": `const report = { synced: 0, errors: [] };
    await job.step("sync", () => { try { api.save(); report.synced++ } catch (error) { report.errors.push(error) } });
    return report.synced`,
  "a flag that ends a loop": `let isLast = false;
    for (const id of [1, 2]) { await job.step("mail-" + id, () => { if (api.mail(id)) isLast = true }); if (isLast) break }`,
  "a set for the next round": `const seen = new Set();
    for (const i of [1, 2]) await job.step("batch-" + i, () => { if (!seen.has("a")) api.mail(); seen.add("a") })`,
  "a cursor for the next round": `let cursor;
    for (const i of [1, 2]) await job.step("page-" + i, () => { cursor = api.save(cursor) })`,
  "a status that a catch sets too": `let status;
    try { await job.step("pay", () => { status = "paid" }) } catch { status = "failed" }
    return status`,
  "a flag for a step in finally": `let isCharged = false;
    try { await job.step("charge", () => { isCharged = true }) }
    finally { if (isCharged) await job.step("refund", api.save) }`,
  "a map, through a function": `const totals = new Map();
    function note(key) { totals.set(key, 1) }
    await job.step("sum", () => { note("a"); note("b") }); return totals.size`,
  "a connection that a later step needs": `let browser;
    await job.step("open", () => { browser = api.connect() });
    await job.step("read", () => browser?.query()); browser?.close()`,
};

/** Handlers that would have an effect without waiting for their turn. */
export const unawaited: Record<string, string> = {
  negated: `if (!job.ask("approve", 1)) return; await job.step("pay", effect)`,
  const: `const ok = job.ask("approve", 1); if (ok) await job.step("pay", effect)`,
  let: `let ok = job.ask("approve", 1); if (ok) await job.step("pay", effect); return { ok }`,
  ternary: `const ok = job.ask("approve", 1); return ok ? job.step("pay", effect) : "denied"`,
  and: `const ok = job.ask("approve", 1); ok && await job.step("pay", effect)`,
  "only for large amounts": `let ok = true; if (!args.isSmall) ok = job.ask("approve", 1);
    logger.info(ok); if (ok) await job.step("pay", effect); return { ok }`,
  or: `const ok = args.isSmall || job.ask("approve", 1); if (ok && !args.never) await job.step("pay", effect)`,
  compared: `const answer = job.waitForSignal("go"); if (answer !== "no") await job.step("pay", effect)`,
  "a field": `const answer = job.waitForSignal("go"); if (!answer.isDenied) await job.step("pay", effect)`,
  destructured: `const { isDenied } = job.waitForSignal("go"); if (!isDenied) await job.step("pay", effect)`,
  "a step with options": `if (job.options({}).step("check", () => false).catch(() => false)) await job.step("pay", effect)`,
  "awaited too late": `const ok = job.ask("approve", 1); if (ok) await job.step("pay", effect); await ok`,
  dropped: `job.wait("cool", "1d"); await job.step("pay", effect)`,
  "dropped in a branch": `if (!args.never) job.wait("cool", "1d"); await job.step("pay", effect)`,
  forEach: `[1, 2].forEach(async (n) => { await job.step("charge-" + n, effect); await job.step("ship-" + n, effect) })`,
  "forEach after a step": `(await job.step("list", () => [1, 2])).filter((n) => n > 0)
    .forEach(async (n) => await job.step("charge-" + n, effect))`,
  "an awaited forEach": `await [1, 2].map(String).forEach(async (n) => await job.step(n, effect))`,
  "a template": `const id = job.step("a", api.id); await job.step("mail", () => effect(\`order \${id}\`))`,
  "a template in a variable": `const text = \`order \${job.step("a", api.id)}\`; logger.info(text); await job.step("mail", () => effect(text))`,
  JSON: `const id = job.step("a", api.id); await job.step("mail", () => effect(JSON.stringify({ ids: [id] })))`,
  "a dropped group": `Promise.all([job.step("a", effect), job.step("b", effect)]); await job.step("done", effect)`,
  "a dropped group of a map": `const steps = [1, 2].map((n) => job.step("a" + n, effect));
    Promise.all(steps); await job.step("done", effect)`,
  "an unused group": `const all = Promise.allSettled([...[1].map((n) => job.step("a" + n, effect))]); await job.step("done", effect)`,
  "an awaited map": `const all = await [1, 2].map((n) => job.step("a" + n, effect)); await job.step("done", effect); return all.length`,
  "an awaited map of arguments": `await job.step("a", effect); const { items } = args;
    await items.map(async (n) => { await job.step("a" + n, effect) })`,
  "an awaited map of a result": `const order = await job.step("load", () => ({ lines: [1] }));
    await order.lines.map(async (n) => { await api.save(job, n) })`,
  "a dropped map": `api.rows?.map(async (n) => { await job.step("a" + n, effect) }); await job.step("done", effect)`,
  filter: `return [1, 2].filter(async (n) => await job.step("a" + n, effect))`,
  "every, without async": `const ids = [1, 2]; if (await ids.every((n) => job.ask("a" + n, n))) await job.step("pay", effect)`,
  "some, of anything": `if (Array.of(1).some(async (n) => await job.ask("a" + n, n))) await job.step("pay", effect)`,
  "find, with a function": `async function isFree(n) { return (await job.step("a" + n, effect)) > 1 } return [1, 2].find(isFree)`,
  "forEach, with a function": `const charge = async (n) => { await job.step("a" + n, effect) }; [1, 2].forEach(charge)`,
  "a function": `const approve = () => job.ask("approve", 1); if (approve()) await job.step("pay", effect)`,
  "a function, awaited only once": `function approve(who) { const answer = job.ask(who, 1); return answer }
    if (approve("anna")) await job.step("pay", effect); await approve("bert")`,
  "a function for large amounts": `function approve(sum) { if (sum < 5) return true; return job.ask("approve", sum) }
    const ok = approve(9); if (ok) await job.step("pay", effect)`,
  "an async function": `const approve = async () => (await job.ask("approve", 1)) === "yes"; if (approve()) await job.step("pay", effect)`,
  "a function that waits": `const cool = () => job.wait("cool", "1d"); cool(); await job.step("pay", effect)`,
};
