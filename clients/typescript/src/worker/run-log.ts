// The log of one run, on its way to the queue's history.
import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import type { LogLevel } from "../common/log.js";

/** Further text of a log. */
export interface LogPart {
  text: string;
  /** The bytes that were left out before it. */
  skipped: number;
}

// Both ends and the line between them fit the broker's 16 KiB.
const endBytes = 8160;
const burstBytes = 32_768;
const burstMillis = 250;

const isInsideCharacter = (byte = 0): boolean => (byte & 0xc0) === 0x80;

/** Keeps the start and the end of a text. */
export class RunLog {
  #head = "";
  #skipped = 0;
  /** Until something is left out, it has the whole text. */
  #tail = "";

  add({ text, skipped }: LogPart): void {
    if (skipped > 0) {
      this.#cut(0);
      this.#skipped += skipped;
    }
    this.#tail += text;
    // A cut copies the text, so most lines go without one.
    if (this.#tail.length > 4 * endBytes) this.#cut(endBytes);
  }

  /** Adding these to another log has the same effect as adding the whole text. */
  get parts(): [LogPart, LogPart] {
    if (this.#head || Buffer.byteLength(this.#tail) > 2 * endBytes) this.#cut(endBytes);
    return [
      { text: this.#head, skipped: 0 },
      { text: this.#tail, skipped: this.#skipped },
    ];
  }

  get text(): string {
    const [head, { text, skipped }] = this.parts;
    return skipped > 0 ? `${head.text}\n[... ${skipped} bytes left out ...]\n${text}` : text;
  }

  #cut(tailBytes: number): void {
    const bytes = Buffer.from(this.#tail);
    let from = this.#head ? 0 : Math.min(endBytes, bytes.length);
    while (isInsideCharacter(bytes[from])) from--;
    let to = Math.max(from, bytes.length - tailBytes);
    while (isInsideCharacter(bytes[to])) to++;
    this.#head ||= bytes.toString("utf8", 0, from);
    this.#skipped += to - from;
    this.#tail = bytes.toString("utf8", to);
  }
}

/**
 * Passes each line on at once, so that a supervisor has it if the process dies. Of a flood it
 * passes on only what the log would keep.
 */
export class LogWriter {
  readonly #send: (part: LogPart) => void;
  readonly #all = new RunLog();
  #unsent = new RunLog();
  #timer: NodeJS.Timeout | undefined;
  #burst = { bytes: 0, until: 0 };

  constructor(send: (part: LogPart) => void) {
    this.#send = send;
  }

  get text(): string {
    return this.#all.text;
  }

  write(level: LogLevel, message: string): void {
    const text = `${new Date().toISOString()} ${level.toUpperCase()} ${message.toWellFormed()}\n`;
    this.#all.add({ text, skipped: 0 });
    this.#unsent.add({ text, skipped: 0 });
    // It reads the clock, because a handler that blocks the event loop lets no timer run.
    const now = performance.now();
    if (now >= this.#burst.until) this.#burst = { bytes: 0, until: now + burstMillis };
    if (this.#burst.bytes < burstBytes) this.flush();
    else this.#timer ??= setTimeout(() => this.flush(), burstMillis).unref();
  }

  flush(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    for (const part of this.#unsent.parts) {
      this.#burst.bytes += Buffer.byteLength(part.text);
      if (part.text) this.#send(part);
    }
    this.#unsent = new RunLog();
  }
}
