import { inspect } from "node:util";

/** The part of Standard Schema that tasks use. zod, valibot and others implement it. */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

interface Validation<Output = unknown> {
  readonly value?: Output;
  readonly issues?:
    | readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[]
    | undefined;
}

export interface Checked {
  /** What the handler gets, unless there is a problem. */
  args?: unknown;
  problem?: string;
  /** The problem is an argument that the schema does not know. */
  isUnknown?: boolean;
}

/** Yields values, and gets the schema's answer to each. */
type Questions<T> = Generator<unknown, T, Validation>;

const probesMax = 100;
const issuesMax = 10;
const probe = Symbol("mortarmq probe");

export const isPromise = <T>(value: T | Promise<T>): value is Promise<T> =>
  typeof (value as Partial<Promise<T>>).then === "function";

const isObject = (value: unknown): value is object =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * Checks the parsed JSON of a job. It returns a promise only if the schema does, which keeps
 * publishes in their order.
 */
export function checkArguments(
  schema: Schema | undefined,
  json: unknown,
): Checked | Promise<Checked> {
  if (!isObject(json)) return { problem: "the arguments must be a JSON object" };
  if (!schema) return { args: json };
  const questions = check(json);
  const answer = (step: IteratorResult<unknown, Checked>): Checked | Promise<Checked> => {
    if (step.done) return step.value;
    let result: Validation | Promise<Validation>;
    try {
      result = schema["~standard"].validate(step.value);
    } catch (error) {
      return answer(questions.throw(error));
    }
    return isPromise(result)
      ? result
          .then(
            (late) => questions.next(late),
            (error) => questions.throw(error),
          )
          .then(answer)
      : answer(questions.next(result));
  };
  return answer(questions.next());
}

function* check(json: object): Questions<Checked> {
  const names = Object.keys(json);
  const result = yield json;
  const { value, issues } = result;
  const missing =
    issues || !isObject(value) ? names : names.filter((name) => !Object.hasOwn(value, name));
  const unknown = missing.length > 0 ? yield* findUnknown(json, missing, result) : undefined;
  const problem = issues && describeIssues(result);
  if (unknown === undefined) return { args: value, problem };
  return {
    problem: `unknown argument ${JSON.stringify(unknown)}${problem ? ` (${problem})` : ""}`,
    isUnknown: true,
  };
}

/**
 * Standard Schema cannot list an object's fields, and a name that the output lacks
 * may just be renamed or of a wrong type. So an argument is unknown if the schema
 * does not ask for it by name, and its value makes no difference.
 */
function* findUnknown(
  json: object,
  names: string[],
  original: Validation,
): Questions<string | undefined> {
  const asked = new Set<PropertyKey>();
  yield* tryOut(
    new Proxy(
      { ...json },
      {
        ownKeys: () => [],
        get(target, name) {
          asked.add(name);
          return Reflect.get(target, name);
        },
      },
    ),
  );
  for (const name of names.filter((each) => !asked.has(each)).slice(0, probesMax)) {
    const result = yield* tryOut({ ...json, [name]: probe });
    if (!result || describeIssues(result) !== describeIssues(original)) continue;
    if (result.issues || !inspect(result.value).includes(probe.toString())) return name;
  }
  return undefined;
}

/** A transform may throw at a value that no job could have. */
function* tryOut(value: object): Questions<Validation | undefined> {
  try {
    return yield value;
  } catch {
    return undefined;
  }
}

export function describeIssues({ issues = [] }: Validation): string {
  return issues
    .slice(0, issuesMax)
    .map(({ message, path = [] }) => {
      const place = path
        .map((part) => String(typeof part === "object" ? part.key : part))
        .join(".");
      return place ? `${place}: ${message}` : message;
    })
    .join("; ");
}
