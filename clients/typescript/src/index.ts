// The public names. A class must also be listed in entry.ts.
export { Client } from "./client.js";
export type { Duration } from "./duration.js";
export { AuthError, ConflictError, InvalidError, MortarMQError, NotFoundError, UnavailableError } from "./errors.js";
export type { JobHandle, WaitOptions } from "./handle.js";
export { JobFailedError, type JobInfo, type JobState } from "./info.js";
export { Reject, RetryLater, type Job } from "./job.js";
export type { MessageOptions, Payload, Priority } from "./payload.js";
export type { PublishOptions } from "./publisher.js";
export type { JobFilter, Queue, QueueInfo, QueueOptions, Settings } from "./queue.js";
export type { Schedule, ScheduleOptions, Schedules } from "./schedules.js";
export type { ClientOptions } from "./nodes.js";
export type { Handler, Worker, WorkerOptions } from "./worker.js";
