package backup

import "context"

// LastName is the file in a data directory that has the time of the last
// backup, for the metrics. It may be missing.
const LastName = "last-backup"

// completer is a Broker that wants to know when a backup is whole and synced.
type completer interface {
	Completed(ctx context.Context) error
}

// reportCompleted tells the broker of a whole backup. A failure does not harm
// the backup, and brokers of earlier releases do not take the report.
func reportCompleted(ctx context.Context, to Broker) {
	if c, ok := to.(completer); ok {
		ctx, cancel := context.WithTimeout(ctx, endTimeout)
		defer cancel()
		_ = c.Completed(ctx)
	}
}
