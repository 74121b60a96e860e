export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const { Client } = await import("mortarmq");
    globalThis.client = new Client();
    globalThis.client.queue("next").work(async (job) => {
      console.log(`started ${job.text()}`);
      await new Promise((resolve) => setTimeout(resolve, 2000));
      return job.text().toUpperCase();
    });
  }
}
