// The public names. A class must also be listed in entry.ts.
export { App, type AppOptions } from "./app.js";
export { Decline, Reject, RetryLater, Suspended } from "./common/control.js";
export type { Duration } from "./common/duration.js";
export { AuthError, ConflictError, InvalidError } from "./common/errors.js";
export { MortarMQError, NotFoundError, UnavailableError } from "./common/errors.js";
export { JobFailedError, type JobInfo, type JobState } from "./common/info.js";
export type { JobOptions, MessageOptions, Payload, Priority } from "./common/payload.js";
export { Client } from "./queues/client.js";
export type { JobHandle, RetryOptions, WaitOptions } from "./queues/handle.js";
export type { PublishOptions } from "./queues/publisher.js";
export type { JobFilter, Queue, QueueInfo, QueueOptions, Settings } from "./queues/queue.js";
export type { Schedule, ScheduleOptions, Schedules } from "./queues/schedules.js";
export type { AppWorker } from "./tasks/app-worker.js";
export type { Outbox } from "./tasks/outbox.js";
export type {
  Middleware,
  Task,
  TaskCall,
  TaskHandle,
  TaskHandler,
  TaskOptions,
  TaskPublishOptions,
} from "./tasks/task.js";
export type { RecordedJob, Recorder } from "./testing/recorder.js";
export type { ClientOptions } from "./transport/nodes.js";
export type { Job } from "./worker/job.js";
export type { Handler } from "./worker/runner.js";
export type { Worker, WorkerOptions } from "./worker/worker.js";
export type {
  ChildOptions,
  ChildOutcome,
  MapOptions,
  Results,
  SignalWaitOptions,
} from "./workflows/types.js";
