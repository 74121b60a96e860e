//go:build linux || darwin

package manual

import "maps"

func init() {
	sessions = append(sessions, guideSessions...)
	maps.Copy(notRun, guideNotRun)
}

// guideSessions run the README and the pages of docs/guide.
var guideSessions = []session{
	{name: "first queue", page: "README.md", needs: []string{"curl"}, script: `
		{Run and test 1} &
		serving
		{A first queue 1}`,
		prints: []string{"2\t2\t0\t0\t", `"deduplicated":false`, "resized photo 1\n", "resized photo 2\n", "resized photo 3\n"}},
	{name: "kill it", page: "README.md", script: `
		fails 'wait $BROKER'
		{Kill it 1}`,
		prints: []string{"all there, once\n"}},
	{name: "tutorial", page: "docs/guide/tutorial.md", script: `
		{Start the broker 1} &
		serving
		{Start the broker 2}
		mortarmq topics create mails --queue
		mortarmq topics list`, // .ci/clients runs the rest, which needs Python
		prints: []string{"\tqueue\t"}},
	{name: "tasks", page: "docs/guide/tasks.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		mortarmq topics create mail --queue
		{Any other language 1}
		mortarmq jobs list mail`,
		prints: []string{"\tmail.welcome"}},
	{name: "job queues", page: "docs/guide/queues.md", script: `
		mortarmqd & serving
		{Job queues 1}
		{Run the jobs of one customer in order 1}
		{Publishing a job once 1}`,
		prints: []string{"job 6 is done\n", "anna opens\n", "anna pays\n", "anna leaves\n", "1\t1\t0\t0\t", "1\t1\t1\t0\t"}},
	{name: "priorities", page: "docs/guide/priorities.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		{Start an urgent job next 1}
		curl -s -X POST 127.0.0.1:7180/v1/topics/mails/receive
		{Share the workers between tenants 1}
		curl -s -X POST '127.0.0.1:7180/v1/topics/reports/receive?max=2'
		{Limit how often jobs start, or how many run 1}
		{Halt a queue while a service is down 1}
		{Over HTTP 1}`,
		prints: []string{"priority\thigh\twaiting=1 ", "priority\tnormal\twaiting=50000 ", `"value":"password reset"`,
			"acme\t50000\t0\nzenith\t1\t0\n", `"value":"report 1 of zenith"`, "called for 30\n", "paused\n", "why\tthe topic is paused", "resumed\n",
			`"text":"10/s"`, `{"key":"acme","waiting":1,`, `{"paused":true}`, `{"paused":false}`}},
	{name: "single jobs", page: "docs/guide/jobs.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		{See what a job is doing 1}
		{Cancel a job 1}
		{Cancel a job 2}
		{Retry a job now 1}
		{Over HTTP 1}`,
		prints: []string{"state\tdelayed\n", "\tcancelled\t", "\n1000\n", "\tno such user\t", "\tdead\tj", `"state":"ready"`, `"state":"cancelled"`}},
	{name: "history", page: "docs/guide/history.md", script: `
		mortarmqd & serving
		{Switch it on 1}
		{Switch it on 2}
		{What happened to an order 1}
		{Why its attempts failed 1}
		{Which task is slow, and since which version 1}
		{Which workers run the old version 1}
		{Retry all that failed with an error 1}
		{Run a finished job again 1}`,
		prints: []string{"\tdone\tcharge\t4\t", "attempt=3 outcome=failed", "bank is down", "attempt=4 outcome=done", "Z\t1\t3\t", "\n0\n", "\nj"}},
	{name: "names", page: "docs/guide/names.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		{Rebuild an index once, however many changes arrive 1}
		{Wait until the changes stop 1}
		{Wait until the changes stop 2}
		{Retry dead jobs one at a time 1}
		{Move or cancel a reminder 1}
		{Over HTTP 1}`,
		prints: []string{"rebuilt products\n", "draft 3", "name\ttrial-anna\n", "\tcancelled\t", `"state":"delayed"`, `"state":"cancelled"`}},
	{name: "results", page: "docs/guide/results.md", needs: []string{"curl", "jq"}, script: `
		mortarmqd & serving
		{From the command line 1}
		{From the command line 2}
		{Over HTTP 1}
		{Over HTTP 2}`,
		prints: []string{"HELLO\n", "WORLD\n", "LATER", `"pages": 3`, `"done"`}},
	{name: "before production", page: "docs/guide/production.md", script: `
		mortarmqd & serving
		{Retry for an hour or a day 1}
		echo anna | mortarmq pub mails
		ln -s "$(command -v cat)" send-mail
		{Choose a lease and a timeout 1}`,
		prints: []string{"delivery_max_attempts\t21\t", "delivery_max_attempts\t36\t", "delivery_max_attempts\t0\t", "anna"}},
	{name: "dead letters", page: "docs/guide/dead-letters.md", script: `
		mortarmqd --delivery-max-attempts 1 & serving
		die() { seq "$1" | mortarmq pub mails --queue; mortarmq work mails --parallel 8 --until-end -- false 2>/dev/null; }
		die 103
		{See what failed 1}
		{Retry them 1}
		mortarmq topics purge mails; die 3
		{Retry them 2}
		mortarmq topics purge mails; die 7
		{Discard them 1}`,
		prints: []string{"\tlive\texit status 1", "\n1\t0", "\n100\t", "\n2\t", "\n3\t", "\n7\n", "dlq_retention_ms\t1209600000\t"}},
	{name: "delays", page: "docs/guide/delays.md", script: `
		mortarmqd & serving
		{Run a job later 1}
		mortarmq tail reminders --from earliest --follow=false`,
		prints: []string{"remind anna\nremind bert\nthe trial of carl ends\n"}},
	{name: "schedules", page: "docs/guide/schedules.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		{Run a job on a schedule 1}
		{Run a job on a schedule 2}
		{Pause or delete one 1}
		{Over HTTP, and from Go 1}`,
		prints: []string{"created\t", "tz\tEurope/Berlin\n", "published\t", `{"kind": "sales"} for 20`, "\tpaused\t-\t", "deleted\n", `"created":true`}},
	{name: "event logs", page: "docs/guide/consuming.md", script: `
		mortarmqd & serving
		{Event logs 1}
		{See how far a group is behind 1}
		{Read messages again, or skip them 1}
		{Why a partition stands still 1}
		mortarmq groups list`,
		prints: []string{"anna paid\n", "anna left\n", "billing\torders\t0\t", "holds\t", "billing\torders\t3\t"}},
	{name: "to a web server", page: "docs/guide/webhooks.md", needs: []string{"python3", "openssl"}, script: `
		mortarmqd & serving
		{Send jobs to a web server 1}
		{Send jobs to a web server 2}
		{Sign the requests 1}`,
		prints: []string{`got {"to": "anna"} attempt 1`, `got {"to": "bert"} attempt 1`}},
	{name: "over HTTP", page: "docs/guide/http.md", needs: []string{"curl", "jq"}, script: `
		mortarmqd & serving
		{From any language, over HTTP 1}
		{From any language, over HTTP 2}`,
		prints: []string{`"deduplicated":false`, "resize photo 17\n", `"failed":0`, `"failed":0`}},
	{name: "with boto3", page: "docs/guide/sqs.md", needs: []string{"python3"}, script: `
		python3 -c 'import boto3' || skip 'boto3 is not installed'
		mortarmqd & serving
		{With a client of Amazon SQS 1}`,
		prints: []string{"resize photo 17\n"}},
}

var guideNotRun = map[string]string{
	"README.md: Run and test 2":   "it runs this test",
	"docs/guide/go.md: From Go 1": "it may need the network",
}
