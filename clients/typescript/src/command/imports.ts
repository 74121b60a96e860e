// Tells which files a process loads, also those that a job imports, or that lie outside the
// current directory.
import { statSync } from "node:fs";
import Module from "node:module";
import { sep } from "node:path";
import { fileURLToPath } from "node:url";
import { MessageChannel } from "node:worker_threads";

type Resolve = (specifier: string, context: object) => { url: string };

/** What differs between the releases of Node. */
interface Loader {
  registerHooks?(hooks: { resolve(...args: [...Parameters<Resolve>, Resolve]): object }): void;
  prototype: { load(file: string): unknown };
}

// The hooks of `register` run on a thread of their own.
const hooks = `
  let port;
  export const initialize = (data) => void (port = data);
  export async function resolve(specifier, context, next) {
    const resolved = await next(specifier, context);
    port.postMessage(resolved.url);
    return resolved;
  }`;

/** Calls `onLoad` once for each file outside node_modules, with the time of its last change. */
export function followImports(onLoad: (file: string, mtimeMs: number) => void): void {
  const seen = new Set<string>();
  const onFile = (file: string) => {
    if (seen.has(file) || file.includes(`${sep}node_modules${sep}`)) return;
    seen.add(file);
    try {
      onLoad(file, statSync(file).mtimeMs);
    } catch {
      // The import itself says what is wrong with the file.
    }
  };
  const onURL = (url: string) => url.startsWith("file:") && onFile(fileURLToPath(url));

  // Bun and Node before 20.6 have no hooks. Their supervisor watches the current directory.
  if (process.versions.bun || !Module.register) return;
  const loader = Module as unknown as Loader;
  if (loader.registerHooks) {
    loader.registerHooks({
      resolve(specifier, context, next) {
        const resolved = next(specifier, context);
        onURL(resolved.url);
        return resolved;
      },
    });
  } else {
    const { port1, port2 } = new MessageChannel();
    port1.on("message", onURL).unref();
    const url = `data:text/javascript,${encodeURIComponent(hooks)}`;
    Module.register(url, { data: port2, transferList: [port2] });
  }
  // `require` passes no hook of `register`, and loaders such as tsx resolve for themselves.
  const { load } = loader.prototype;
  loader.prototype.load = function (file) {
    onFile(file);
    return load.call(this, file);
  };
}
