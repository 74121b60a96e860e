import dns, { type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";

/**
 * The order in which the addresses of one host name are tried. Node takes the first address that
 * accepts a connection, which a hung or isolated broker does too.
 */
export class Addresses {
  /** Counts the moves to another address. Connections of an earlier turn are not used again. */
  turn = 0;
  #order: string[] = [];

  readonly lookup: LookupFunction = (host, options, callback) => {
    dns.lookup(host, options, (error, found, family) => {
      callback(error, Array.isArray(found) ? this.#arrange(found) : found, family);
    });
  };

  #arrange(found: LookupAddress[]): LookupAddress[] {
    // One address of each family is one machine, such as localhost.
    if (new Set(found.map(({ family }) => family)).size === found.length) {
      this.#order = [];
      return found;
    }
    const current = new Map(found.map((each) => [each.address, each]));
    const known = this.#order.filter((address) => current.has(address));
    this.#order = [...new Set([...known, ...current.keys()])];
    return this.#order.map((address) => current.get(address)!);
  }

  /** Moves to the next address after a failure in `turn`, and reports whether it has moved. */
  moveOn(turn: number): boolean {
    if (turn !== this.turn || this.#order.length < 2) return false;
    this.#order.push(this.#order.shift()!);
    this.turn++;
    return true;
  }
}
