package s3store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"
)

// ErrRefused matches the answers that point at a mistake in the set-up.
var ErrRefused = errors.New("the store refuses")

const (
	rightsRemedy = "a backup needs s3:ListBucket, s3:GetObject and s3:PutObject, and --keep needs s3:DeleteObject"
	regionRemedy = "set AWS_REGION to the bucket's region"
	keyRemedy    = "the key must be enabled, and allow kms:GenerateDataKey for a backup and kms:Decrypt for every command"
)

// remedies are for the mistakes of a first set-up, by the service's code.
var remedies = map[string]string{
	"NoSuchBucket":                       "create the bucket first",
	"AccessDenied":                       rightsRemedy,
	"InvalidAccessKeyId":                 "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
	"Unauthorized":                       "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
	"SignatureDoesNotMatch":              "check AWS_SECRET_ACCESS_KEY and AWS_REGION",
	"PermanentRedirect":                  regionRemedy,
	"AuthorizationHeaderMalformed":       regionRemedy,
	"IllegalLocationConstraintException": regionRemedy,
}

func codeOf(err error) string {
	if refusal, ok := errors.AsType[smithy.APIError](err); ok {
		return refusal.ErrorCode()
	}
	return ""
}

// failure returns the error of a call, or nil if err is.
func (s *Store) failure(verb, key string, err error) error {
	switch code := codeOf(err); {
	case err == nil:
		return nil
	case code == "NoSuchKey":
		err = fs.ErrNotExist
	case code == "PreconditionFailed":
		err = fs.ErrExist
	case remedies[code] != "" || strings.HasPrefix(code, "KMS.") && !isOutage(err):
		err = fmt.Errorf("%w with %s: %s", ErrRefused, code, s.explain(err))
	case strings.Contains(err.Error(), "get credentials"):
		// Not wrapped: a missing file of credentials is no missing object.
		err = fmt.Errorf("%w a caller with no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE (%v)", ErrRefused, err)
	}
	return fmt.Errorf("cannot %s %s: %w", verb, s.URL(key), err)
}

// explain returns the store's own reason for a refusal, and a remedy that fits.
func (s *Store) explain(err error) string {
	refusal, _ := errors.AsType[smithy.APIError](err)
	code := refusal.ErrorCode()
	reason := strings.TrimSuffix(strings.Join(strings.Fields(refusal.ErrorMessage()), " "), ".")
	if strings.EqualFold(strings.ReplaceAll(reason, " ", ""), code) || reason == "UnknownError" {
		reason = "" // it says no more than the code
	}

	remedy := remedies[code]
	switch region := regionOf(err); {
	case strings.HasPrefix(code, "KMS.") || strings.Contains(reason, "kms:"):
		remedy = keyRemedy
	case region != "" && region != s.client.Options().Region:
		remedy = "the bucket is in another region, so set AWS_REGION=" + region
	case remedy == rightsRemedy && reason != "":
		return reason // the cause may be any policy
	}
	if reason == "" {
		return remedy
	}
	return reason + "; " + remedy
}

// regionOf returns the bucket's region if the answer names it.
func regionOf(err error) string {
	if answer, ok := errors.AsType[*awshttp.ResponseError](err); ok {
		return answer.Response.Header.Get("X-Amz-Bucket-Region")
	}
	return ""
}
