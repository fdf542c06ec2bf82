package restic

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	defaultRegion = "us-east-1"
	// globalEndpoint serves only the buckets of defaultRegion. It names the region of other buckets.
	globalEndpoint = "s3.amazonaws.com"
	// maxS3Attempts limits the attempts of one request.
	maxS3Attempts = 4
)

// bucket is a client of S3 that can do what the creation of a repository needs. It finds the region, and
// creates a missing bucket, as restic does.
type bucket struct {
	client               *http.Client
	scheme, host, name   string
	region               string
	accessKey, secretKey string
}

func uploadToS3(ctx context.Context, client *http.Client, s server, repository string, files []file) error {
	name, prefix, _ := strings.Cut(strings.TrimLeft(s.url.Path, "/"), "/")
	values := s.credentials.values
	b := &bucket{
		client:    client,
		scheme:    cmp.Or(s.url.Scheme, "https"),
		host:      s.url.Host,
		name:      name,
		region:    values.Get("AWS_DEFAULT_REGION"),
		accessKey: values.Get("AWS_ACCESS_KEY_ID"),
		secretKey: values.Get("AWS_SECRET_ACCESS_KEY"),
	}
	if b.region == "" {
		b.findRegion(ctx)
	}
	if err := b.refuseKeys(ctx, path.Join(prefix, repository, "keys")+"/"); err != nil {
		return err
	}
	for _, f := range files {
		if err := b.put(ctx, path.Join(prefix, repository, f.name), f.content); err != nil {
			return err
		}
	}
	return nil
}

// findRegion asks the server for the bucket's region. Not every account may ask, so errors are left to the
// next request.
func (b *bucket) findRegion(ctx context.Context) {
	b.region = defaultRegion
	body, err := b.call(ctx, http.MethodGet, "", "location=", nil)
	var region string
	if err != nil || xml.Unmarshal(body, &region) != nil {
		return
	}
	if isRegion(region) {
		b.region = region
	}
}

// isRegion reports whether a server's text can be a region, and so a part of a host name.
func isRegion(text string) bool {
	return text != "" && strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789-_") == ""
}

// refuseKeys returns errHasKeys if a directory has a file. Some servers also list the directory itself.
func (b *bucket) refuseKeys(ctx context.Context, dir string) error {
	query := "list-type=2&max-keys=2&prefix=" + strings.ReplaceAll(escapePath(dir), "/", "%2F") // sorted, as it is signed
	body, err := b.call(ctx, http.MethodGet, "", query, nil)
	if refusal, ok := errors.AsType[*s3Error](err); ok && refusal.Code == "NoSuchBucket" {
		return nil
	}
	var list struct {
		XMLName xml.Name `xml:"ListBucketResult"`
		Names   []string `xml:"Contents>Key"`
	}
	if err == nil {
		err = xml.Unmarshal(body, &list)
	}
	if err != nil {
		return fmt.Errorf("list the keys: %w", err)
	}
	if slices.ContainsFunc(list.Names, func(name string) bool { return name != dir }) {
		return errHasKeys
	}
	return nil
}

func (b *bucket) put(ctx context.Context, key string, content []byte) error {
	_, err := b.call(ctx, http.MethodPut, key, "", content)
	if refusal, ok := errors.AsType[*s3Error](err); !ok || refusal.Code != "NoSuchBucket" {
		return err
	}
	if err := b.create(ctx); err != nil {
		return fmt.Errorf("create the bucket %s: %w", b.name, err)
	}
	_, err = b.call(ctx, http.MethodPut, key, "", content)
	return err
}

func (b *bucket) create(ctx context.Context) error {
	var configuration []byte
	if b.region != defaultRegion {
		configuration = fmt.Appendf(nil, `<CreateBucketConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/">`+
			`<LocationConstraint>%s</LocationConstraint></CreateBucketConfiguration>`, b.region)
	}
	_, err := b.call(ctx, http.MethodPut, "", "", configuration)
	return err
}

// s3Error is the response to a request that has failed.
type s3Error struct {
	Code, Message string
	// Region is the bucket's region, if the server names it.
	Region string
	status int
}

// Error implements error.
func (e *s3Error) Error() string {
	return fmt.Sprintf("the server answers with status %d: %.400q", e.status, e.Code+": "+e.Message)
}

// call makes a request for an object, or for the bucket if key is empty. It follows the server to the
// bucket's region, and retries after failures of the network or the server.
func (b *bucket) call(ctx context.Context, method, key, query string, content []byte) ([]byte, error) {
	for attempt := 1; ; attempt++ {
		body, err := b.send(ctx, method, key, query, content)
		refusal, refused := errors.AsType[*s3Error](err)
		switch {
		case err == nil, attempt == maxS3Attempts:
			return body, err
		case refused && isRegion(refusal.Region) && refusal.Region != b.region:
			b.region = refusal.Region
		case refused && refusal.status < http.StatusInternalServerError:
			return nil, err
		case !wake.Sleep(ctx, time.Second):
			return nil, err
		}
	}
}

func (b *bucket) send(ctx context.Context, method, key, query string, content []byte) ([]byte, error) {
	host := b.host
	if host == globalEndpoint && b.region != defaultRegion {
		host = "s3." + b.region + ".amazonaws.com"
	}
	address := b.scheme + "://" + host + escapePath(path.Join("/", b.name, key))
	request, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = query
	if len(content) > 0 {
		sum := md5.Sum(content) // a bucket with object lock requires it
		request.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	b.sign(request, content, time.Now())
	answer, err := exchange(b.client, request)
	if err != nil || answer.status == http.StatusOK {
		return answer.body, err
	}
	refusal := &s3Error{status: answer.status, Region: answer.header.Get("X-Amz-Bucket-Region")}
	_ = xml.Unmarshal(answer.body, refusal) // a proxy may have answered
	return nil, refusal
}

// escapePath escapes all characters but slashes and the unreserved characters, as the signature requires.
func escapePath(text string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(text))
}

// sign adds a signature of version 4 to a request, which covers the content and all headers
// (https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html).
func (b *bucket) sign(request *http.Request, content []byte, now time.Time) {
	const algorithm = "AWS4-HMAC-SHA256"
	timestamp := now.UTC().Format("20060102T150405Z")
	request.Header.Set("X-Amz-Date", timestamp)
	request.Header.Set("X-Amz-Content-Sha256", hashOf(content))
	headers := map[string]string{"host": request.URL.Host}
	for name := range request.Header {
		headers[strings.ToLower(name)] = request.Header.Get(name)
	}
	names := slices.Sorted(maps.Keys(headers))
	signed := strings.Join(names, ";")
	lines := []string{request.Method, request.URL.EscapedPath(), request.URL.RawQuery}
	for _, name := range names {
		lines = append(lines, name+":"+headers[name])
	}
	canonical := strings.Join(append(lines, "", signed, hashOf(content)), "\n")

	scope := now.UTC().Format("20060102") + "/" + b.region + "/s3/aws4_request"
	key := []byte("AWS4" + b.secretKey)
	for part := range strings.SplitSeq(scope, "/") {
		key = macOf(key, part)
	}
	signature := macOf(key, strings.Join([]string{algorithm, timestamp, scope, hashOf([]byte(canonical))}, "\n"))
	request.Header.Set("Authorization", fmt.Sprintf("%s Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		algorithm, b.accessKey, scope, signed, signature))
}

func hashOf(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

func macOf(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
