"""Checks signed requests of the installed boto3 at each URL in the arguments.

The broker must have the access key that the environment names.
"""

# ruff: noqa: ANN401 (it runs with two versions of boto3, so without their types)

import datetime
import os
import sys
import urllib.request
from collections.abc import Callable
from typing import Any
from unittest import mock

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

BODY = 'größe <&> "a+b" 100%\r\n' * 10_000
ATTRIBUTES = {
    "text": {"DataType": "String", "StringValue": "a b"},
    "data": {"DataType": "Binary", "BinaryValue": b"\0\xff"},
}


def client(url: str, service: str = "sqs", **options: str) -> Any:
    config = Config(retries={"total_max_attempts": 1}, signature_version="v4")
    return boto3.client(service, endpoint_url=url, config=config, **options)


def refused(call: Callable[[], Any], code: str, words: str) -> None:
    try:
        call()
    except ClientError as e:
        error = e.response["Error"]
        assert error["Code"] == code and words in error["Message"], error
    else:
        raise AssertionError(f"no {code}")


def change_body(request: Any, **_: Any) -> None:
    body = request.body
    body = body.encode() if isinstance(body, str) else body
    request.body = body.replace(b"pay1", b"pay9")


class Yesterday(datetime.datetime):
    @classmethod
    def utcnow(cls) -> Any:
        return super().utcnow() - datetime.timedelta(days=1)

    @classmethod
    def now(cls, tz: Any = None) -> Any:
        return super().now(tz) - datetime.timedelta(days=1)


def check(url: str) -> None:
    assert client(url, "sts").get_caller_identity()["Arn"].endswith(":user/shop")
    sqs = client(url)
    queue = sqs.create_queue(QueueName="signed")["QueueUrl"]
    assert queue == url + "/000000000000/signed", queue
    sqs.send_message(QueueUrl=queue, MessageBody=BODY, MessageAttributes=ATTRIBUTES)
    got = sqs.receive_message(
        QueueUrl=queue, WaitTimeSeconds=20, MessageAttributeNames=["All"]
    )["Messages"][0]
    assert got["Body"] == BODY and got["MessageAttributes"] == ATTRIBUTES
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=got["ReceiptHandle"])
    presigned = client(url, "sts").generate_presigned_url(
        "get_caller_identity", HttpMethod="GET"
    )
    assert b":user/shop" in urllib.request.urlopen(presigned).read()

    wrong = client(
        url,
        aws_access_key_id=os.environ["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key="wrong",
    )
    refused(wrong.list_queues, "SignatureDoesNotMatch", "does not match")
    with mock.patch("datetime.datetime", Yesterday):
        refused(sqs.list_queues, "SignatureDoesNotMatch", "Signature expired")
    sqs.meta.events.register("before-send.sqs.SendMessage", change_body)
    refused(
        lambda: sqs.send_message(QueueUrl=queue, MessageBody="pay1"),
        "SignatureDoesNotMatch",
        "does not match",
    )
    refused(client(url, "sns").list_topics, "InvalidAction", '"sns"')
    refused(client(url, "dynamodb").list_tables, "InvalidAction", '"dynamodb"')
    refused(client(url, "s3").list_buckets, "InvalidAction", '"s3"')
    refused(client(url, "lambda").list_functions, "InvalidAction", '"lambda"')
    sqs.delete_queue(QueueUrl=queue)
    print(f"boto3 {boto3.__version__} passes at {url}")


for argument in sys.argv[1:]:
    check(argument)
