// Package s3store is an offsite.Store in a bucket of S3, or of a compatible
// service. docs/design/backups.md lists what it assumes of that.
package s3store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/offsite"
)

const (
	triesMax   = 8
	backoffMax = 2 * time.Second
	// A store that takes a request and stays silent has failed.
	answerTimeout = 30 * time.Second
	// tryTimeout lets eight chunks pass a line of 1 Mbit/s.
	tryTimeout = 5 * time.Minute
)

// ErrRefused matches the answers that point at a mistake in the set-up.
var ErrRefused = errors.New("the store refuses")

// Store is the objects below a prefix.
type Store struct {
	client *s3.Client
	bucket string
	prefix string // empty, or ending with a slash
}

// Open takes s3://BUCKET/PREFIX. Credentials, region and endpoint come from
// AWS's variables, files and roles. It sends no request.
func Open(ctx context.Context, url string) (*Store, error) {
	_, rest, _ := strings.Cut(url, "://")
	rest, option, _ := strings.Cut(rest, "?")
	bucket, prefix, _ := strings.Cut(rest, "/")
	isVirtual := option == "addressing=virtual"
	switch {
	case strings.Contains(bucket, ":") || strings.Contains(bucket, "@"):
		// The message leaves the URL out, because that may have a secret.
		return nil, errors.New("write s3://BUCKET/PREFIX; the keys go into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a host into AWS_ENDPOINT_URL")
	case bucket == "":
		return nil, errors.New("the URL has no bucket: write s3://BUCKET/PREFIX")
	case strings.HasSuffix(bucket, "--x-s3"):
		return nil, errors.New("a directory bucket does not list its objects in order: use a general purpose bucket")
	case option != "" && !isVirtual:
		return nil, errors.New("the only option of the URL is ?addressing=virtual; use AWS_REGION and AWS_ENDPOINT_URL for the rest")
	}
	s := &Store{bucket: bucket}
	for part := range strings.FieldsFuncSeq(prefix, func(r rune) bool { return r == '/' }) {
		s.prefix += part + "/"
	}

	transport := awshttp.NewBuildableClient().WithTimeout(tryTimeout).
		WithTransportOptions(func(t *http.Transport) { t.ResponseHeaderTimeout = answerTimeout })
	settings, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(transport), config.WithDefaultRegion("us-east-1"), config.WithLogger(logging.Nop{}))
	if err != nil {
		return nil, fmt.Errorf("the settings for AWS: %w", err)
	}
	s.client = s3.NewFromConfig(settings, func(o *s3.Options) {
		// Most other services have no host name for each bucket, and some lack
		// the newer checksums. All check Content-MD5.
		o.UsePathStyle = o.BaseEndpoint != nil && !isVirtual
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.Retryer = retry.AddWithErrorCodes(retry.NewStandard(func(r *retry.StandardOptions) {
			r.MaxAttempts = triesMax
			r.MaxBackoff = backoffMax
			r.RateLimiter = ratelimit.None
			r.Retryables = append(r.Retryables, retry.IsErrorRetryableFunc(isCutShort))
		}), "ConditionalRequestConflict", "BadDigest", "IncompleteBody")
	})
	return s, nil
}

// isCutShort has a list retried whose body has ended early.
func isCutShort(err error) aws.Ternary {
	if _, ok := errors.AsType[*smithy.DeserializationError](err); ok {
		return aws.TrueTernary
	}
	return aws.UnknownTernary
}

// URL implements offsite.Store.
func (s *Store) URL(key string) string { return "s3://" + s.bucket + "/" + s.prefix + key }

// Put implements offsite.Store.
func (s *Store) Put(ctx context.Context, key string, data []byte) (string, error) {
	tag, err := s.put(ctx, key, data, nil)
	return tag, s.failure("write", key, err)
}

// Create implements offsite.Store. Where the service has no conditional writes
// it overwrites, and the writer warns of that.
func (s *Store) Create(ctx context.Context, key string, data []byte) error {
	_, err := s.put(ctx, key, data, new("*"))
	if codeOf(err) == "NotImplemented" {
		_, err = s.put(ctx, key, data, nil)
	}
	return s.failure("write", key, err)
}

func (s *Store) put(ctx context.Context, key string, data []byte, ifNoneMatch *string) (string, error) {
	sum := md5.Sum(data)
	answer, err := s.client.PutObject(ctx, &s3.PutObjectInput{
		Bucket: &s.bucket, Key: new(s.prefix + key), Body: bytes.NewReader(data),
		ContentMD5: new(base64.StdEncoding.EncodeToString(sum[:])), IfNoneMatch: ifNoneMatch,
	})
	if err != nil {
		return "", err
	}
	return tagOf(answer.ETag), nil
}

func tagOf(etag *string) string { return strings.Trim(aws.ToString(etag), `"`) }

// Get implements offsite.Store.
func (s *Store) Get(ctx context.Context, key string) ([]byte, error) {
	// The client's retries end when the body begins.
	for try := 1; ; try++ {
		answer, err := s.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &s.bucket, Key: new(s.prefix + key)})
		if err != nil {
			return nil, s.failure("read", key, err)
		}
		data, err := io.ReadAll(io.LimitReader(answer.Body, offsite.ObjectBytesMax))
		answer.Body.Close()
		if err == nil || try == triesMax {
			return data, s.failure("read", key, err)
		}
	}
}

// Delete implements offsite.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	_, err := s.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &s.bucket, Key: new(s.prefix + key)})
	if codeOf(err) == "NoSuchKey" {
		return nil
	}
	return s.failure("delete", key, err)
}

// List implements offsite.Store.
func (s *Store) List(ctx context.Context, dir string) iter.Seq2[offsite.Object, error] {
	return func(yield func(offsite.Object, error) bool) {
		prefix := s.prefix + dir
		pages := s3.NewListObjectsV2Paginator(s.client, &s3.ListObjectsV2Input{Bucket: &s.bucket, Prefix: &prefix, Delimiter: new("/")})
		for pages.HasMorePages() {
			page, err := pages.NextPage(ctx)
			if err != nil {
				yield(offsite.Object{}, s.failure("list", dir, err))
				return
			}
			var objects []offsite.Object
			for _, p := range page.CommonPrefixes {
				objects = append(objects, offsite.Object{Name: strings.TrimPrefix(aws.ToString(p.Prefix), prefix)})
			}
			for _, o := range page.Contents {
				objects = append(objects, offsite.Object{Name: strings.TrimPrefix(aws.ToString(o.Key), prefix), Tag: tagOf(o.ETag)})
			}
			slices.SortFunc(objects, func(a, b offsite.Object) int { return cmp.Compare(a.Name, b.Name) })
			for _, o := range objects {
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}

func codeOf(err error) string {
	if refusal, ok := errors.AsType[smithy.APIError](err); ok {
		return refusal.ErrorCode()
	}
	return ""
}

// remedies are for the mistakes of a first set-up, by the service's code.
var remedies = map[string]string{
	"NoSuchBucket":                 "create the bucket first",
	"AccessDenied":                 "a backup needs s3:ListBucket, s3:GetObject and s3:PutObject, and --keep needs s3:DeleteObject",
	"InvalidAccessKeyId":           "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
	"SignatureDoesNotMatch":        "check AWS_SECRET_ACCESS_KEY",
	"PermanentRedirect":            "set AWS_REGION to the bucket's region",
	"AuthorizationHeaderMalformed": "set AWS_REGION to the bucket's region",
}

func (s *Store) failure(verb, key string, err error) error {
	switch code := codeOf(err); {
	case err == nil:
		return nil
	case code == "NoSuchKey":
		err = fs.ErrNotExist
	case code == "PreconditionFailed":
		err = fs.ErrExist
	case remedies[code] != "":
		err = fmt.Errorf("%w with %s: %s", ErrRefused, code, remedies[code])
	case strings.Contains(err.Error(), "get credentials"):
		// Not wrapped: a missing file of credentials is no missing object.
		err = fmt.Errorf("%w a caller with no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE (%v)", ErrRefused, err)
	}
	return fmt.Errorf("cannot %s %s: %w", verb, s.URL(key), err)
}
