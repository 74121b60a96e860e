// The public names. A class must also be listed in entry.ts.
export { App, type AppOptions } from "./app.js";
export type { AppWorker } from "./app-worker.js";
export { Client } from "./client.js";
export type { Duration } from "./duration.js";
export { AuthError, ConflictError, InvalidError, MortarMQError, NotFoundError, UnavailableError } from "./errors.js";
export type { JobHandle, WaitOptions } from "./handle.js";
export { JobFailedError, type JobInfo, type JobState } from "./info.js";
export { Decline, Reject, RetryLater, type Job } from "./job.js";
export type { JobOptions, MessageOptions, Payload, Priority } from "./payload.js";
export type { PublishOptions } from "./publisher.js";
export type { JobFilter, Queue, QueueInfo, QueueOptions, Settings } from "./queue.js";
export type { Schedule, ScheduleOptions, Schedules } from "./schedules.js";
export type { ClientOptions } from "./nodes.js";
export type { RecordedJob, Recorder } from "./recorder.js";
export type { Handler } from "./runner.js";
export type { Middleware, Task, TaskCall, TaskHandle, TaskHandler, TaskOptions, TaskPublishOptions } from "./task.js";
export type { Worker, WorkerOptions } from "./worker.js";
export type { Outbox } from "./outbox.js";
