import { setTimeout as sleep } from "node:timers/promises";
import {
  AuthError,
  ConflictError,
  MortarMQError,
  NotFoundError,
  UnavailableError,
} from "../common/errors.js";
import { forShell, Log, type Logger } from "../common/log.js";
import { groupTail, queuePath, type Transport } from "../transport/transport.js";
import {
  isOwnName,
  syncAdvice,
  type Declarations,
  type Declared,
  type DeclaredSubscriber,
  type WireSettings,
} from "./declarations.js";

export interface WireGroup extends WireSettings {
  group: string;
  order?: "key";
  created?: boolean;
  held?: string;
  lag: number;
  lost?: number;
  oldest_ms?: number;
  receives: number;
  in_flight: number;
}

export interface WireTopic extends WireSettings {
  topic_id: number;
  attributes?: Record<string, string>;
}

/** A topic's attribute with this prefix and a subscriber's name has the name of its app. */
export const ownerPrefix = "mortarmq-subscriber:";
const retryMillis = 1000;
/** Two apps that start together may both write the owner. After this time, each has done so. */
const secondLookMillis = 5000;

/** By the declaration of their topic: the subscribers whose other owner the app has warned of. */
const contested = new WeakMap<Declared, Set<string>>();

export const settingOf = ({ settings }: WireSettings, wanted: string) =>
  settings.find(({ name }) => name === wanted);

/** Brings the declaration of one subscriber to the broker. */
export class Subscription {
  readonly #transport: Transport;
  readonly #app: Declarations;
  readonly #declared: DeclaredSubscriber;
  readonly #log: Log;
  readonly #signal: AbortSignal | undefined;
  /** Of the topic in which a worker has last found its group. */
  #topicId: number | undefined;
  /** Then all events of the present topic are new to the subscriber. */
  #hasLostTopic = false;

  /** Only a worker has a `signal`. */
  constructor(
    transport: Transport,
    app: Declarations,
    declared: DeclaredSubscriber,
    logger: Logger,
    signal?: AbortSignal,
  ) {
    this.#transport = transport;
    this.#app = app;
    this.#declared = declared;
    this.#log = new Log(logger, `subscriber ${declared.group}`);
    this.#signal = signal;
  }

  /** Creates the group or overwrites its settings, and gives `say` the changes. */
  async sync(say: (line: string) => void): Promise<void> {
    const group = await this.#findGroup();
    if (group.created) say(`created, and will read ${group.lag} stored events`);
    await this.#claim(group.created);
    this.#warnOfLimits(group);
    const changes = this.#differences(group);
    await this.#configure(changes);
    for (const { name, value, present } of changes)
      say(`set ${name}=${value} (was ${present?.value})`);
  }

  /** Creates the topic and the group if they are missing. It changes none that exists. */
  async create(): Promise<void> {
    const path = queuePath(this.#declared.topic.queue);
    const { created } = await this.#transport.withQueue(path, () => this.#findGroup());
    if (created) await this.#claim(true);
  }

  /** Resolves when a worker can receive, or its signal has aborted. It overwrites no setting. */
  async prepare(): Promise<void> {
    let lastCode = "";
    while (!this.#signal!.aborted) {
      try {
        return await this.#prepareOnce();
      } catch (error) {
        if (this.#signal!.aborted) return;
        const lacksTopic = error instanceof NotFoundError;
        if (!lacksTopic && !(error instanceof UnavailableError)) throw error;
        this.#hasLostTopic ||= lacksTopic;
        const trouble = lacksTopic ? "its topic does not exist" : error.message;
        if (error.code !== lastCode) this.#log.warn(`${trouble}; the worker keeps trying`);
        lastCode = error.code;
        await sleep(retryMillis, undefined, { signal: this.#signal }).catch(() => {});
      }
    }
  }

  /** Calls `work` again whenever the group is back, because its receives may not create it. */
  async keep(work: () => Promise<void>): Promise<void> {
    while (!this.#signal!.aborted) {
      await work().catch((error: unknown) => {
        if (!(error instanceof NotFoundError)) throw error;
        return this.prepare();
      });
    }
  }

  async #prepareOnce(): Promise<void> {
    const { topic_id: topicId } = await this.#call<WireTopic>("GET", "");
    const hadGroup = this.#topicId !== undefined;
    this.#hasLostTopic ||= hadGroup && topicId !== this.#topicId;
    const group = await this.#findGroup();
    if (group.created && hadGroup) this.#log.warn("its group was deleted, and is created again");
    this.#warnOfLimits(group);
    if (group.held === "paused") {
      this.#log.warn("it is paused, so the worker gets none of its events until its resume()");
    }
    if (await this.#claim(group.created)) {
      const later = sleep(secondLookMillis, undefined, { signal: this.#signal, ref: false });
      later.then(() => this.#claim(false)).catch(() => {});
    }

    // In a rolling deploy, an old worker must not undo the settings of the new code.
    const differences = this.#differences(group);
    for (const { name, value, present } of differences) {
      if (present?.source !== "group") continue;
      this.#log.warn(`${name} is ${present.value}, and the app declares ${value}: ${syncAdvice}`);
    }
    const missing = differences.filter(({ present }) => present?.source !== "group");
    await this.#configure(missing).catch((error: unknown) => {
      if (!(error instanceof AuthError)) throw error;
      this.#log.warn(`the declared settings are not applied: ${error.message}`);
    });
    this.#topicId = topicId;
    this.#hasLostTopic = false;
  }

  /**
   * Records the app as the subscriber's owner, or warns if another app is that. The owner of a
   * deleted group does not count for a new one. Reports whether it has written the record.
   */
  async #claim(isNewGroup = false): Promise<boolean> {
    const { name } = this.#app;
    if (!name) return false;
    const { group, topic } = this.#declared;
    const mark = ownerPrefix + group.slice(topic.queue.length + 1);
    try {
      const owner = (await this.#call<WireTopic>("GET", "")).attributes?.[mark];
      if (owner === name) return false;
      if (owner && !isNewGroup && !isOwnName(this.#app, owner)) {
        this.#warnOfOwner(owner);
        return false;
      }
      await this.#call("PATCH", "", { attributes: { [mark]: name } });
      return true;
    } catch (error) {
      // The record is only advice, so a worker without the permission to write it still starts.
      if (error instanceof MortarMQError) return false;
      throw error;
    }
  }

  #warnOfOwner(owner: string): void {
    const { group, topic, sharedWith } = this.#declared;
    const warned = contested.get(topic) ?? new Set();
    if (sharedWith.includes(owner) || warned.has(group)) return;
    contested.set(topic, warned.add(group));
    const other = JSON.stringify(owner.slice(0, 255));
    this.#log.warn(
      `it belongs to the app ${other}, so that app and ${JSON.stringify(this.#app.name)} each ` +
        "get only a part of the events. Give the subscriber another name. If you have renamed " +
        `the app, give it formerNames: [${other}]. To share the events on purpose, give the ` +
        `subscriber sharedWith: [${other}]`,
    );
  }

  /** The broker's limits count events and not calls, so they can shrink a batch to one event. */
  #warnOfLimits(group: WireGroup): void {
    const { batch } = this.#declared;
    if (!batch || batch.size === 1) return;
    const valueOf = (name: string) => settingOf(group, name)?.value ?? 0;
    const isBelowSize = (name: string) => valueOf(name) > 0 && valueOf(name) < batch.size;
    // A rate lets events gather only during an interval, and only up to its burst.
    const gathers = (burst: number) => batch.intervalMillis > 0 && burst >= batch.size;
    const limits = ["max_running", "max_running_per_key", "max_unsettled"].filter(isBelowSize);
    if (valueOf("max_rate") && !gathers(valueOf("max_burst"))) limits.push("max_rate");
    const burstPerKey = valueOf("max_burst_per_key") || valueOf("max_burst");
    if (valueOf("max_rate_per_key") && !gathers(burstPerKey)) limits.push("max_rate_per_key");
    if (limits.length === 0) return;
    this.#log.warn(
      `its batches may be much smaller than ${batch.size} events, because the broker counts each ` +
        `event for ${limits.join(" and ")}. Raise a limit to the size. With a rate, raise ` +
        "max_burst to the size, and give the subscriber an interval",
    );
  }

  /** Creates a missing group, and rejects one with another order. */
  async #findGroup(): Promise<WireGroup> {
    const { group: name, order } = this.#declared;
    const group = await this.#call<WireGroup>("GET", groupTail(name)).catch((error: unknown) => {
      if (!(error instanceof NotFoundError)) throw error;
      return this.#createGroup();
    });
    if (group.order === order) return group;
    throw new ConflictError(
      "GROUP_EXISTS_MISMATCH",
      `subscriber ${name} was created with another order, which cannot change. Give it a new ` +
        'name: see "Rename a subscriber" in docs/guide/consuming.md. Or stop its workers, and ' +
        "discard its position and its unhandled events with: " +
        `mortarmq groups delete ${forShell(name)}`,
    );
  }

  async #createGroup(): Promise<WireGroup> {
    const { group, order, settings } = this.#declared;
    const start = this.#hasLostTopic ? "earliest" : this.#declared.start;
    try {
      return await this.#call("PUT", groupTail(group), { order, start, settings });
    } catch (error) {
      if (!(this.#signal && error instanceof AuthError && error.code === "NOT_PERMITTED"))
        throw error;
      // To a worker that may only consume, this is an outage that a sync ends.
      throw new UnavailableError(error.code, "it may not create its missing group: run sync");
    }
  }

  #differences(group: WireGroup) {
    return Object.entries(this.#declared.settings)
      .map(([name, value]) => ({ name, value, present: settingOf(group, name) }))
      .filter(({ value, present }) => present?.value !== value);
  }

  async #configure(changes: { name: string; value: number }[]): Promise<void> {
    if (changes.length === 0) return;
    const settings = Object.fromEntries(changes.map(({ name, value }) => [name, value]));
    await this.#call("PATCH", groupTail(this.#declared.group), { settings });
  }

  #call<T>(method: string, tail: string, body?: object): Promise<T> {
    // A worker tries again, and the short timeout brings an outage into its log soon.
    const patience = this.#signal && { timeoutMillis: 3000, answerMillis: 20_000 };
    const call = { expect: "settings", body, signal: this.#signal, ...patience };
    return this.#transport.call(method, queuePath(this.#declared.topic.queue) + tail, call);
  }
}
