//go:build linux || darwin

package gateway_test

import (
	"net/url"
	"regexp"
	"strings"
	"testing"
)

// form posts a form of the query protocol.
func (c caller) form(path, body string, headers ...string) answer {
	c.t.Helper()
	return c.do("POST", path, body, append(headers, "Content-Type", "application/x-www-form-urlencoded")...)
}

// contains checks an answer in XML.
func (a answer) contains(parts ...string) answer {
	a.t.Helper()
	for _, part := range parts {
		if !strings.Contains(a.body, part) {
			a.t.Errorf("no %s in %d %.1000s", part, a.status, a.body)
		}
	}
	return a
}

func scopedTo(service string) []string {
	return []string{"Authorization", "AWS4-HMAC-SHA256 Credential=x/20260101/eu-west-1/" + service + "/aws4_request, SignedHeaders=host, Signature=00"}
}

// Goal: the query protocol reaches the same queues, also at a queue's URL, and
// its answers have the names that SDKs look for.
func TestSQSQuery(t *testing.T) {
	c := start(t)
	const path = "/123456789012/q"
	c.form("/", "Action=CreateQueue&Version=2012-11-05&QueueName=q&Attribute.1.Name=VisibilityTimeout&Attribute.1.Value=600&Tag.1.Key=a&Tag.1.Value=%3C").
		contains("<CreateQueueResult><QueueUrl>" + c.url + "/000000000000/q</QueueUrl></CreateQueueResult><ResponseMetadata><RequestId>")
	c.do("GET", "/?Action=ListQueues", "").contains("<ListQueuesResult><QueueUrl>" + c.url)
	c.form(path, "Action=ListQueueTags").contains("<Tag><Key>a</Key><Value>&lt;</Value></Tag>")
	c.form(path, "Action=GetQueueAttributes&AttributeName.1=All").contains("<Attribute><Name>VisibilityTimeout</Name><Value>600</Value></Attribute>")

	c.form("/", strings.ReplaceAll("Action=SendMessageBatch&QueueUrl=q&E1.Id=a&E1.MessageBody=a%0D%26&E1.MessageAttribute.1.Name=n&"+
		"E1.MessageAttribute.1.Value.DataType=Binary&E1.MessageAttribute.1.Value.BinaryValue=AP8%3D&E2.Id=b", "&E", "&SendMessageBatchRequestEntry.")).
		contains("<SendMessageBatchResultEntry><Id>a</Id>", "<BatchResultErrorEntry><Id>b</Id><SenderFault>true</SenderFault>")
	got := c.form(path, "Action=ReceiveMessage&WaitTimeSeconds=20&MessageAttributeName.1=All").contains("<Message><MessageId>", "<Body>a&#xD;&amp;</Body>",
		"<MessageAttribute><Name>n</Name><Value><DataType>Binary</DataType><BinaryValue>AP8=</BinaryValue></Value></MessageAttribute>")
	receipt := regexp.MustCompile(`<ReceiptHandle>(.*)</ReceiptHandle>`).FindStringSubmatch(got.body)[1]
	c.form(path, "Action=DeleteMessage&ReceiptHandle="+url.QueryEscape(receipt)).ok().contains(`/"><ResponseMetadata>`)
	c.counts("q", "0", "0", "0")

	c.post("q/messages", "\x1b[0m") // UTF-8, but not XML
	c.form(path, "Action=ReceiveMessage&WaitTimeSeconds=20").contains("<Body>G1swbQ==</Body>", "mortarmq.encoding")
	c.form(path, "Action=SendMessage&MessageBody="+strings.Repeat("%22", 1<<20)).ok()

	c.form(path, "Action=PurgeQueue&QueueUrl=other").contains("<Type>Sender</Type><Code>AWS.SimpleQueueService.NonExistentQueue</Code>", "this wsdl version")
	c.form(path, "Action=TagQueue&Tag.1.Key="+strings.Repeat("x", 1<<20)).contains("body is larger than 262144")
	c.form(path, "").contains("<Code>MissingAction</Code>")
	c.form(path, "Action=%3Cb%3E").contains("<Code>InvalidAction</Code>", "&lt;b&gt;")
}

// Goal: a web page cannot change a broker without tokens by a form, an image or
// a link, whichever headers its browser sends. Programs can.
func TestSQSQueryFromPages(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	const path, send = "/000000000000/q", "Action=SendMessage&MessageBody=x"
	for _, page := range [][]string{
		{"Origin", "https://other.example.com"}, {"Origin", "null"}, {"Sec-Fetch-Site", "cross-site"}, {"User-Agent", "Mozilla/5.0"},
		{"User-Agent", "Mozilla/5.0", "Authorization", "Basic eDp4"}, {"Host", "other.example.com", "Origin", "http://other.example.com"},
	} {
		c.form(path, send, page...).contains("<Code>AccessDenied</Code>")
	}
	for _, query := range []string{send, "Action=ReceiveMessage", "Action=DeleteQueue", send + "&X-Amz-Credential=x/20260101/r/sqs/aws4_request"} {
		c.do("GET", path+"?"+query, "").contains("<Code>AccessDenied</Code>")
		c.do("GET", path+"?"+query, "", "Sec-Fetch-Site", "none").contains("<Code>AccessDenied</Code>")
	}
	c.counts("q", "0", "0", "0")
	c.form(path, send).ok()
	c.do("GET", path+"?"+send, "", scopedTo("sqs")...).ok()
	c.counts("q", "2", "0", "0")
}

// Goal: STS names the caller. A call for any other service is told which
// service it was for.
func TestOtherServices(t *testing.T) {
	c := start(t)
	c.form("/", "Action=GetCallerIdentity&Version=2011-06-15", scopedTo("sts")...).ok().
		contains("<GetCallerIdentityResult><Arn>arn:aws:iam::000000000000:root</Arn>", "<Account>000000000000</Account>")
	c.form("/", "Action=AssumeRole", scopedTo("sts")...).contains("service sts")
	c.form("/", "Action=AddPermission", scopedTo("sns")...).contains("service &#34;sns&#34;")
	c.do("PUT", "/bucket/key", "x", scopedTo("s3")...).contains("service &#34;s3&#34;")
	c.do("GET", "/2015-03-31/functions", "", scopedTo("lambda")...).fault("InvalidAction", `service "lambda"`)
	c.do("POST", "/v1/describejobs", "{}", scopedTo("batch")...).fault("InvalidAction", `service "batch"`)
	c.do("PUT", "/v1/topics/q", "", scopedTo("execute-api")...).ok() // a proxy may sign a request of our own API
	c.do("GET", "/v1/describejobs", "").refused(404, "MALFORMED_PAYLOAD", "")
	c.do("POST", "/", "{}", "X-Amz-Target", "DynamoDB_20120810.ListTables").fault("InvalidAction", "DynamoDB")
}
