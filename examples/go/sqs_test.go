//go:build linux || darwin

package example

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/mortarmq/mortarmq/broker/brokertest"
)

// newSQS returns a client of a broker that ends with the test.
func newSQS(t *testing.T) *sqs.Client {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	return sqs.New(sqs.Options{
		BaseEndpoint: aws.String(brokertest.StartHTTP(t).URL()),
		Region:       "us-east-1",
		Credentials:  credentials.NewStaticCredentialsProvider("unused", "unused", ""),
	})
}

// Goal: a message that is not deleted comes again after its visibility timeout.
func TestRedelivery(t *testing.T) {
	ctx, client := t.Context(), newSQS(t)
	queue, err := client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: aws.String("mails")})
	if err != nil {
		t.Fatal(err)
	}
	sent, err := client.SendMessage(ctx, &sqs.SendMessageInput{QueueUrl: queue.QueueUrl, MessageBody: aws.String("hello")})
	if err != nil {
		t.Fatal(err)
	}

	for attempt := 1; attempt <= 2; attempt++ {
		got, err := client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: queue.QueueUrl, VisibilityTimeout: 1, WaitTimeSeconds: 20})
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Messages) != 1 || *got.Messages[0].MessageId != *sent.MessageId {
			t.Fatalf("attempt %d brought %+v", attempt, got.Messages)
		}
	}
}
