// Package task runs typed functions as jobs. A task has a name, arguments, a
// result, and its own retries and timeout. A job is one call of it.
//
//	type Mail struct {
//		To string `json:"to"`
//	}
//
//	var Welcome = task.Define[Mail, string]("welcome", task.Options{})
//
// A program that only publishes needs no more than that definition:
//
//	app := task.NewApp(c, task.AppOptions{Edition: "0.9"})
//	job, err := Welcome.Publish(ctx, app, Mail{"anna"}, task.PublishOptions{})
//	answer, err := job.Result(ctx)
//
// A worker gives the task its function:
//
//	Welcome.Handle(app, func(ctx context.Context, m Mail) (string, error) {
//		return send(ctx, m.To) // an error: try again later
//	})
//	err := app.Work(ctx, client.WorkerOptions{Slots: 8})
//
// The edition turns on all recommended behaviour: see Rule. Without one, an app
// keeps the defaults of earlier releases.
//
// Arguments are a JSON object, and a result is any JSON. So the libraries for
// Python and TypeScript can publish and run the same tasks. A job with an
// unknown task or argument waits for a newer worker: see client.Decline.
// A strict app refuses a value that JSON would change: see AppOptions.Strict.
//
// A function that uses Step, Wait, WaitForSignal, Ask, First or children is a
// workflow. After a crash or a wait it runs again from the top, and what it has
// saved returns at once. Each of these calls has a name of its own. Steps may
// run in parallel, and the others run alone. See docs/reference/workflows.md.
//
// In a strict task, the only error after which a workflow can go on is the last
// failure of a step or child: see StepFailed. Options.OnDead and OnCancel clean
// up after a job. AppOptions.History keeps its attempts, with the lines of Log.
//
// With AppOptions.CheckReplay, a workflow whose new code no longer leads to
// where its last run stopped is held, and does nothing. Patched keeps the old
// path for old runs, and App.Check finds such runs before a deploy. A replay
// must repeat its calls in order, so sort the keys of a map, and use Now and
// UUID in place of the clock and random ids.
//
// Write adds a chunk to the job's stream, such as a token of a model. Programs
// read it with Job.Stream, and browsers from Job.StreamURL.
//
// An event is published once to a Topic, and reaches each of its subscribers.
// They share the app's Work, Sync and middleware:
//
//	var Orders = task.DefineTopic[Order]("orders", task.TopicOptions{})
//	var Billing = task.DefineSubscriber[Order](Orders, "billing", task.SubscriberOptions{Start: task.StartEarliest})
//
//	id, err := Orders.Publish(ctx, app, Order{Number: 17}, task.EventOptions{})
//	Billing.Handle(app, func(ctx context.Context, o Order) error { return bill(ctx, o) })
//
// Subscriber.HandleBatch takes many events in one call, and PublishMany
// publishes from an iterator.
//
// The package has no worker loop of its own: the guarantees of package client
// hold, and its errors such as Reject and RetryAfter work in a task. It cannot
// stop a function that ignores its context; client.WorkerOptions.HandlerMax
// gives such a job to another worker. Tests use Task.Test, or package
// broker/brokertest.
package task
