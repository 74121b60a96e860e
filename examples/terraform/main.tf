terraform {
  required_providers {
    aws = {
      source  = "registry.terraform.io/hashicorp/aws"
      version = "~> 6.0"
    }
  }
}

variable "endpoint" {
  default = "http://127.0.0.1:7180"
}

variable "visibility_timeout" {
  default = 60
}

variable "team" {
  default = "shop"
}

# Only this block differs from a configuration for AWS.
provider "aws" {
  skip_metadata_api_check = true
  endpoints {
    sqs = var.endpoint
    sts = var.endpoint
  }
}

resource "aws_sqs_queue" "invoices" {
  name                       = "invoices"
  visibility_timeout_seconds = var.visibility_timeout
  receive_wait_time_seconds  = 20
  sqs_managed_sse_enabled    = true # stored, but nothing is encrypted
  tags                       = { team = var.team }

  redrive_policy = jsonencode({
    deadLetterTargetArn = aws_sqs_queue.failed.arn
    maxReceiveCount     = 5
  })
}

resource "aws_sqs_queue" "failed" {
  name                      = "invoices-failed"
  message_retention_seconds = 14 * 24 * 60 * 60
}

resource "aws_sqs_queue_redrive_allow_policy" "failed" {
  queue_url = aws_sqs_queue.failed.id

  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue"
    sourceQueueArns   = [aws_sqs_queue.invoices.arn]
  })
}

resource "aws_sqs_queue" "payments" {
  name                        = "payments.fifo"
  fifo_queue                  = true
  content_based_deduplication = true
  visibility_timeout_seconds  = var.visibility_timeout
  tags                        = { team = var.team }
}

output "queue_arn" {
  value = aws_sqs_queue.invoices.arn
}
