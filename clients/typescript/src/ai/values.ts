// The SDK sends any value through JSON.stringify, whereas a strict task rejects what that changes.

const shownBytesMax = 60_000;

const stringify = (value: unknown): string =>
  JSON.stringify(value, (_, v: unknown) => (typeof v === "bigint" ? Number(v) : v)) ?? "null";

/** Returns a value as a model would get it, in the form that a step or a chunk takes. */
export function toSaved(value: unknown): unknown {
  return JSON.parse(stringify(value), (_, member: unknown) => {
    // Half of an emoji, as from `slice`, cannot be stored.
    if (typeof member === "string") return member.toWellFormed();
    const isUnsafe = Number.isInteger(member) && !Number.isSafeInteger(member);
    return isUnsafe ? BigInt(member as number) : member;
  });
}

/** The library reads a large integer as a bigint, which the SDK cannot send. */
export const fromSaved = <T>(saved: T): T => JSON.parse(stringify(saved)) as T;

export const fitsChunk = (value: unknown, bytesMax = shownBytesMax): boolean =>
  Buffer.byteLength(stringify(value)) <= bytesMax;

export const tooLarge = "(too large to show)";

/** The model gets all of a large value, but a page does not. */
export const abridged = (value: unknown): unknown => (fitsChunk(value) ? value : tooLarge);

type Headers = Record<string, string> | undefined;

export const withoutCookies = (headers: Headers): Headers =>
  headers && Object.fromEntries(Object.entries(headers).filter(([name]) => name !== "set-cookie"));
