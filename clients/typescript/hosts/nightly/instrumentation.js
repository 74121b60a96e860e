export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const { Client } = await import("mortarmq");
    globalThis.client = new Client();
    globalThis.client.queue("next").work((job) => job.text().toUpperCase());
  }
}
