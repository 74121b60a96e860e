// Finds a missing `await` in the source of a handler. At run time, a promise that is tested for
// truth or dropped looks like one that will be awaited later, until the effect has happened.
import { closingOf, commentsAndTexts, statementBefore } from "./code.js";

const waits = "ask|waitForSignal|first|wait";
const calls = `${waits}|step|options|call|start|map`;
const loopProblem = "forEach does not await its callbacks: use for...of, or Promise.all with map";
const mapProblem = "it drops the promises of map: pass them to Promise.all, and await that";
/** Matches the end of an expression that is surely no stream. */
const collection =
  /(?<![\w$.)\]])(?:\[\]|(?:Map\.groupBy|Object\.(?:values|entries|keys)|Array\.from|new(?:Map|Set))\(\))$/;
/** Matches the calls at the end of a chain that do not turn a collection into a stream. */
const sameKindCalls =
  /(?<!\bObject)(?:\.(?:filter|map|flat|flatMap|slice|concat|sort|toSorted|reverse|toReversed|values|entries|keys|take|drop)\(\))+$/;
const found = new Map<string, string | undefined>();

/** Describes a workflow call that the handler with this `source` surely fails to await. */
export function findMissingAwait(source: string): string | undefined {
  if (!found.has(source)) found.set(source, search(source.replace(commentsAndTexts, "")));
  return found.get(source);
}

function search(code: string): string | undefined {
  const start = code.indexOf("(");
  const name = /,\s*(\w+)[\s,]*$/.exec(code.slice(start, closingOf(code, start)))?.[1];
  if (!name) return undefined;
  const matches = (pattern: string) => [...code.matchAll(new RegExp(pattern, "g"))];
  // Give up if the name is declared again, since a call may then belong to another variable.
  const declarations = `\\b(?:const|let|var)\\s[^=;]*?\\b${name}\\b(?![.(])|\\b${name}\\s*=>|\\b${name}\\b[\\w\\s,}\\]]*\\)\\s*(?:=>|\\{)`;
  if (matches(declarations).length > 1) return undefined;
  const endOf = (match: RegExpExecArray) => closingOf(code, match.index + match[0].length - 1);
  const isFollowedBy = (match: RegExpExecArray, next: RegExp) =>
    next.test(code.slice(endOf(match) + 1));

  const [tested] = [
    ...matches(`(?:\\b(?:if|while)\\s*\\(|!)\\s*${name}\\.(${calls})\\(`),
    ...matches(`\\bconst\\s+(\\w+)\\s*=\\s*${name}\\.(?:${calls})\\(`).filter(
      (match) =>
        matches(`\\bif\\s*\\(\\s*!?${match[1]}\\s*\\)`).length > 0 &&
        isOnlyDeclaration(code, match[1]!),
    ),
  ];
  if (tested) return `it tests the promise of "${tested[1]}", which is always true: await it`;

  const statements = matches(`[;{}]\\s*${name}\\.(${waits})\\(`);
  const dropped = statements.find((match) => isFollowedBy(match, /^\s*[;}]/));
  if (dropped) return `it drops the promise of "${dropped[1]}", and so does not wait: await it`;

  const usesJob = new RegExp(
    `\\bawait\\s+(?:${name}\\s*\\.(?:${calls})\\(|[\\w.]+\\([^()]*\\b${name}\\s*[,)])`,
  );
  return asyncLoops(code).some(({ body }) => usesJob.test(body)) ? loopProblem : undefined;
}

/** Describes a loop whose work the batch handler with this `source` leaves running when it returns. */
export function findUnawaitedLoop(source: string): string | undefined {
  const code = source.replace(commentsAndTexts, "");
  const events = /([\w$]+)\s*(?:[,)]|=>)/.exec(code)?.[1];
  // A promise of its own, or anything that it awaits or returns later, may wait for the callbacks.
  const mayWait = (after: string) =>
    /\bnew Promise\b/.test(code) || /\bawait\b|\breturn\b(?!\s*[;}])/.test(after);
  const loops = asyncLoops(code, events).filter(({ body }) => /\bawait\b/.test(body));
  if (loops.some(({ after }) => !mayWait(after))) return loopProblem;
  const after = events && afterDroppedMap(source, code, events);
  return after && !mayWait(after) ? mapProblem : undefined;
}

/**
 * Returns the code that follows a statement `events.map(async ...)`. Such a statement may send a
 * metric without waiting on purpose. So it counts only if it catches no error, and if nothing else
 * uses the events.
 */
function afterDroppedMap(source: string, code: string, events: string): string | undefined {
  const uses = source.match(/[\w$]+(?![\w$]|\.length\b)/g)!.filter((word) => word === events);
  const map = /\.map\s*\((?=\s*async\b)/.exec(code);
  if (!map || uses.length > 2 || /\bcatch\b/.test(code)) return undefined;
  // An await does not wait for the items of an array.
  const before = code.slice(0, map.index).replace(/\bawait\b/g, " ");
  if (statementBefore(before).replace(sameKindCalls, "") !== events) return undefined;
  const after = code.slice(closingOf(code, map.index + map[0].length - 1) + 1);
  return /^\s*[;}]/.test(after) ? after : undefined;
}

/** Finds the calls of `forEach` with an async callback. `events` names a batch handler's array. */
function asyncLoops(code: string, events?: string): { body: string; after: string }[] {
  return [...code.matchAll(/\.forEach\s*\((?=\s*async\b)/g)].flatMap((match) => {
    const head = statementBefore(code.slice(0, match.index));
    // The forEach of a stream returns a promise, which the handler can await. An arrow function
    // without braces returns it, unless that is the callback of another forEach.
    const isReturned = events !== undefined && /(?<!\.forEach\((?:[\w$]+|\(\)))=>/.test(head);
    const receiver = head.replace(sameKindCalls, "");
    const isCollection = collection.test(receiver) || /[\w$.]*$/.exec(receiver)![0] === events;
    if ((head.includes("@") || isReturned) && !isCollection) return [];
    const end = closingOf(code, match.index + match[0].length - 1);
    return [{ body: code.slice(match.index, end), after: code.slice(end) }];
  });
}

/** Reports whether no other variable or parameter seems to have this name. */
const isOnlyDeclaration = (code: string, name: string): boolean =>
  code.match(new RegExp(`\\b${name}\\s*(?:=(?!=)|\\)\\s*=>|of\\b)`, "g"))?.length === 1;
