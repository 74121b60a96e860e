//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"testing"
)

func (c caller) setAttributes(queue string, attributes object) answer {
	c.t.Helper()
	return c.sqs("SetQueueAttributes", queue, object{"Attributes": attributes})
}

// Goal: a queue's RedriveAllowPolicy decides which queues may name it as their
// dead-letter queue.
func TestSQSRedriveAllowPolicy(t *testing.T) {
	c := start(t)
	allow := func(policy string) object { return object{"RedriveAllowPolicy": policy} }
	c.createQueue("dead", allow(`{"redrivePermission": "denyAll"}`))
	c.sqs("CreateQueue", "", object{"QueueName": "a", "Attributes": redriveTo("dead", 1)}).fault("InvalidParameterValue", "RedriveAllowPolicy of dead")

	onlyA := fmt.Sprintf(`{"redrivePermission": "byQueue", "sourceQueueArns": [%q]}`, arn("a"))
	c.setAttributes("dead", allow(onlyA)).ok()
	c.createQueue("a", redriveTo("dead", 1))
	c.createQueue("b", nil)
	c.setAttributes("b", redriveTo("dead", 1)).fault("InvalidParameterValue", "does not allow b")
	for _, bad := range []string{
		`{`, `{}`, `{"redrivePermission": "byQueue"}`, `{"redrivePermission": "byQueue", "sourceQueueArns": ["a"]}`,
		`{"redrivePermission": "denyAll", "sourceQueueArns": ["` + arn("a") + `"]}`,
	} {
		c.setAttributes("dead", allow(bad)).fault("InvalidAttributeValue", "RedriveAllowPolicy")
	}
	c.attributes("dead").has("Attributes.RedriveAllowPolicy", onlyA)
	c.setAttributes("dead", allow("")).ok()
	c.setAttributes("b", redriveTo("dead", 1)).ok()
}

// Goal: the refusal of a policy or of encryption names the key with which they
// are stored.
func TestSQSUnenforced(t *testing.T) {
	const policy = `{"Statement": [{"Effect": "Deny", "Action": "*"}]}`
	t.Run("refused", func(t *testing.T) {
		c := start(t)
		for name, value := range map[string]string{"Policy": policy, "SqsManagedSseEnabled": "true", "KmsMasterKeyId": "k"} {
			c.sqs("CreateQueue", "", object{"QueueName": "q", "Attributes": object{name: value}}).fault("InvalidAttributeValue", "sqs_store_unenforced")
		}
	})
	t.Run("stored", func(t *testing.T) {
		c := start(t, "sqs_store_unenforced=true")
		for range 2 {
			c.createQueue("q", object{"Policy": policy, "SqsManagedSseEnabled": "True"})
		}
		c.attributes("q").has("Attributes.Policy", policy, "Attributes.SqsManagedSseEnabled", "true")
		c.sqs("SendMessage", "q", object{"MessageBody": "x"}).ok()
		c.setAttributes("q", object{"Policy": "["}).fault("InvalidAttributeValue", "JSON")
		c.setAttributes("q", object{"KmsMasterKeyId": "k", "SqsManagedSseEnabled": "true"}).fault("InvalidAttributeValue", "one type")
		c.setAttributes("q", object{"KmsMasterKeyId": "k", "Policy": ""}).ok()
		c.attributes("q").has("Attributes.Policy", "", "Attributes.KmsMasterKeyId", "k", "Attributes.SqsManagedSseEnabled", "false")
		c.setAttributes("q", object{"KmsMasterKeyId": "", "SqsManagedSseEnabled": "true"}).ok()
		c.attributes("q").has("Attributes.KmsMasterKeyId", "", "Attributes.SqsManagedSseEnabled", "true")
	})
}
