// Package failover has only tests. They put three real nodes behind HAProxy,
// and use them through the API of SQS while nodes fail. `.ci/examples nightly`
// runs them.
//
//	cluster.py       the nodes, the proxy, and the faults
//	load.py          senders and receivers with boto3; it writes a history
//	history_test.go  judges that history with package checker
//	long_task.py     a long Celery task over a rolling restart
package failover
