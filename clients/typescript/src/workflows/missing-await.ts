// Finds a missing `await` in the source of a handler. At run time, a promise that is tested for
// truth or dropped looks like one that will be awaited later, until the effect has happened.
import type { AnyNode } from "acorn";
import {
  ancestorsOf,
  branchesOf,
  calleeOf,
  callOn,
  codeOf,
  isCallOf,
  isDropped,
  isLog,
  isWithin,
  keyOf,
  memberOf,
  receiverOf,
  resultOf,
  returnerOf,
  takerOf,
  valueOf,
  writerOf,
  type Call,
  type Code,
  type Func,
  type Node,
  type Variable,
} from "./code.js";

const waits = /^(ask|waitForSignal|first|wait)$/;
const calls = /^(ask|waitForSignal|first|wait|step|call|start|map|now)$/;
const chains = /^(then|catch|finally)$/;
/** The methods that do not turn a collection into a stream. */
const sameKind =
  /^(filter|map|flat|flatMap|slice|concat|sort|toSorted|reverse|toReversed|values|entries|keys|take|drop)$/;
const collections = /^(Map|Set|Map\.groupBy|Array\.from|Object\.(values|entries|keys))$/;
const loopProblem = "forEach does not await its callbacks: use for...of, or Promise.all with map";
const mapProblem = "it drops the promises of map: pass them to Promise.all, and await that";
const found = new Map<string, string | undefined>();

/** Describes a workflow call that the handler with this `source` surely fails to await. */
export const findMissingAwait = (source: string): string | undefined =>
  found.getOrInsertComputed(source, () => search(codeOf(source)));

function search(code: Code | undefined): string | undefined {
  if (!code?.job) return undefined;
  const { mentions } = code.job;
  const made = mentions.flatMap((job) => callOn(callOn(job, /^options$/) ?? job, calls) ?? []);
  for (const call of made) {
    const method = keyOf((call as Call).callee)!;
    if (isMisread(code, call, made, new Set()))
      return `it uses the promise of "${method}" as its result, which in a test is always true: await it`;
    const isUnused = takerOf(code, resultOf(call))?.mentions.every((node) => writerOf(node));
    if (waits.test(method) && (isDropped(call) || isUnused))
      return `it drops the promise of "${method}", and so does not wait: await it`;
  }
  // A function that is given the job probably makes a call too.
  const passed = mentions.flatMap(({ parent }) => (parent.type === "CallExpression" ? parent : []));
  const awaited = [...made, ...passed].filter((call) => isAwaited(call));
  const isInLoop = (loop: Node) => awaited.some((call) => isWithin(call, loop));
  return forgottenLoops(code).some(isInLoop) ? loopProblem : undefined;
}

const isAwaited = (node: Node): boolean => resultOf(node).parent.type === "AwaitExpression";

/** Follows the promise at `node`, and reports whether the handler takes it for its result. */
function isMisread(code: Code, node: Node, made: Node[], seen: Set<Variable>): boolean {
  const promise = promiseOf(node);
  if (isInspected(promise)) return true;
  const variable = takerOf(code, promise);
  if (!variable || seen.has(variable)) return false;
  seen.add(variable);
  const reads = variable.mentions.filter((mention) => !writerOf(mention));
  // A variable that may also have another value can be tested to see whether it has the promise.
  const writes = variable.mentions.filter((mention) => writerOf(mention));
  const isPromise = (value: Node | undefined) => made.some((call) => call === value);
  const isSure =
    writes[0]!.parent.type === "VariableDeclarator" && writes.map(valueOf).every(isPromise);
  const kept = reads.filter((read) => mayBeAwaited(code, read));
  const guards = (read: Node) =>
    branchesOf(read)?.some((branch) => kept.some((each) => isWithin(each, branch)));
  const suspects = isSure ? reads.filter((read) => !guards(read)) : kept.length > 0 ? [] : reads;
  return suspects.some((read) => isMisread(code, read, made, seen));
}

/** Returns the outermost expression that is still the promise at `node`, or one chained to it. */
function promiseOf(node: Node): Node {
  const result = resultOf(node);
  const chained = callOn(result, chains);
  return chained ? promiseOf(chained) : result;
}

/** Reports whether the code tests, compares, computes with or takes apart the value of `node`. */
function isInspected(node: Node): boolean {
  const { parent } = node;
  if (memberOf(node)) return !chains.test(keyOf(parent) ?? "then");
  if (parent.type === "UnaryExpression") return !/^(void|typeof)$/.test(parent.operator);
  if (parent.type === "BinaryExpression") {
    // It may be compared with another promise.
    const other = parent.left === node ? parent.right : parent.left;
    const isConstant = /Literal|Unary/.test(other.type) || isNamed(other, "undefined");
    return /^[!=]=/.test(parent.operator) ? isConstant : !parent.operator.startsWith("in");
  }
  const { test, discriminant, id, left = id } = parent as unknown as Record<string, Node>;
  const isTakenApart = left?.type.endsWith("Pattern") && valueOf(left) === node;
  const isTest = test === node || discriminant === node || branchesOf(node) !== undefined;
  return isTest || isTakenApart || calleeOf(parent) === "Boolean";
}

const isNamed = (node: AnyNode, name: string): boolean =>
  node.type === "Identifier" && node.name === name;

/** Reports whether the promise at `node` is awaited, or goes where other code may await it. */
function mayBeAwaited({ handler }: Code, node: Node): boolean {
  const result = resultOf(node);
  const { parent } = result;
  if (parent.type === "LogicalExpression" && parent.operator !== "&&")
    return !isInspected(resultOf(parent)) && !isDropped(parent);
  if (isInspected(result) || ancestorsOf(result).some(isLog)) return false;
  return parent.type !== "Property" || returnerOf(parent.parent) !== handler;
}

/** Describes a loop whose work the batch handler with this `source` leaves running when it returns. */
export function findUnawaitedLoop(source: string): string | undefined {
  // Most batch handlers need no parser.
  const code = /\.(forEach|map)\s*\(\s*async\b/.test(source) ? codeOf(source) : undefined;
  if (!code || code.nodes.some((node) => calleeOf(node) === "Promise")) return undefined;
  const { nodes, handler } = code;
  const events = code.variables.get(handler.params[0]!);
  const awaits = nodes.filter(({ type }) => type === "AwaitExpression");
  // Anything that the handler awaits or returns later may wait for the callbacks.
  const ends = [...awaits, ...nodes.filter((node) => node.parent && returnerOf(node) === handler)];
  const isLast = (loop: Node) =>
    !ends.some(({ start, type }) => start >= loop.end && type !== "BlockStatement");
  const loops = forgottenLoops(code, events).filter(isLast);
  if (loops.some((loop) => awaits.some((node) => isWithin(node, loop)))) return loopProblem;

  // A statement `events.map(async ...)` may send a metric without waiting on purpose. So it counts
  // only if the handler catches no error, and if nothing else uses the events.
  const [use, ...others] =
    events?.mentions.filter(({ parent }) => keyOf(parent) !== "length") ?? [];
  const catches = nodes.some((node) => node.type === "CatchClause" || keyOf(node) === "catch");
  if (!use || others.length > 0 || catches) return undefined;
  const maps = asyncCalls(code, /^map$/).filter((map) => originOf(map) === use && isLast(map));
  // An await does not wait for the items of an array.
  const isStatement = (map: Node) =>
    (isAwaited(map) ? map.parent : map).parent.type === "ExpressionStatement";
  return maps.some(isStatement) ? mapProblem : undefined;
}

const asyncCalls = ({ nodes }: Code, method: RegExp): Node[] =>
  nodes.filter((node) => isCallOf(node, method) && ((node as Call).arguments[0] as Func)?.async);

/** Finds the calls of `forEach` with an async callback. `events` is a batch handler's array. */
function forgottenLoops(code: Code, events?: Variable): Node[] {
  return asyncCalls(code, /^forEach$/).filter((loop) => {
    const origin = originOf(receiverOf(loop));
    const isCollection =
      origin.type === "ArrayExpression" ||
      collections.test(calleeOf(origin)) ||
      (events !== undefined && code.variables.get(origin) === events);
    // The forEach of a stream returns a promise, which the handler can await. Another forEach
    // drops what its callback returns.
    const outer = returnerOf(loop)?.parent;
    return isCollection || isDropped(loop) || (outer && isCallOf(outer, /^forEach$/));
  });
}

/** Returns the collection or stream at the start of a chain such as `rows.filter(f).map(g)`. */
const originOf = (node: Node): Node =>
  isCallOf(node, sameKind) && !collections.test(calleeOf(node)) ? originOf(receiverOf(node)) : node;
