// The bodies of the admin API as the console uses them (package wire/api), and
// what its modules share. Only tsc reads this file.

type Child = Node | string | null | undefined | false | Child[];
type Params = Record<string, string | number | undefined>;

/** What a page is built from. */
interface View {
  root: HTMLElement;
  params: URLSearchParams;
  topic: string; // "" on pages of the whole broker
  me: Identity; // with the rights on topic
}

/** A page fills view.root, and returns what refreshes it. */
type Page = (view: View) => () => Promise<void>;

interface Column<T> {
  title: Child;
  cell: (row: T) => Child;
  kind?: string; // classes: number, wide (left out on a narrow screen), grow
  order?: string; // aria-sort
}

interface Identity { login: string; user?: string; may: string[] }
interface Peer { node_id: number; client_addr: string; role: string; connected: boolean; lag: number | null; lagging: boolean }
interface Broker { node_id: number; version: string; uptime_s: number; connections: number; level: string; reason?: string; role?: string; peers?: Peer[] }
interface Counts { ready: number; in_flight: number; delayed: number; blocked: number; dead: number; in_per_second: number; out_per_second: number }
interface GroupOverview extends Counts {
  group: string; kind: string; receives: number; state: string; members: number; oldest_ms: number; still: boolean;
  partition?: number; why?: string; held?: string
}
interface TopicOverview extends Counts {
  topic: string; kind: string; partitions: number; published: number; damaged: boolean; oldest_ms: number; groups: number;
  still: number; items: GroupOverview[]
}
interface Overview extends Counts { topics: number; groups: number; still: number; matched: number; items: TopicOverview[] }
interface Sample extends Counts { unix_ms: number }
interface NodeHistory { free_bytes: number; total_bytes: number; sync_us: number; step_ms: number; items: Sample[] }
interface Setting { name: string; value: number; source: string; text?: string }
interface Topic {
  partitions: number; kind: string; order?: string; dead_letter_topic?: string; attributes?: Record<string, string>;
  settings?: Setting[]; items: { partition: number; first_seq: string; last_seq: string; messages: string; bytes: number }[]
}
interface Backlog { ready: number; in_flight: number; delayed: number; blocked: number }
interface GroupPartition extends Backlog { partition: number; member: string; lag: number; floor: string; oldest_delivery_ms: number }
interface Group extends Backlog {
  topic: string; kind: string; order?: string; lag: number; receives: number; state: string; members: number;
  items: GroupPartition[]; settings: Setting[]
}
interface Header { name: string; value: string; value_encoding?: string }
interface Message {
  partition: number; sequence: string; time: string; key: string; key_encoding?: string; value: string; value_encoding?: string;
  headers?: Header[]; priority?: string; bytes: number
}
interface DeadLetter extends Message {
  source_partition: number; source_sequence: string; group: string; attempts: number; reason: string; text?: string;
  source_topic?: string; redrive_to?: string
}
interface Found<T> { items: T[]; next: string[]; scanned: number; left: number; done: boolean }
interface LetterError { error: string; count: number; last: string }
interface MessageState { group: string; state: string; attempts: number; member?: string; deadline?: string }
