package deploy

import (
	"context"
	"encoding/base64"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// privateImages gives the image registry.test/private only to its login, also when the node has it.
type privateImages struct{ nodeImages }

func (n privateImages) InspectImage(
	ctx context.Context, r *wherryv1.InspectImageRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	const login = `{"auths":{"registry.test/private":{"auth":"good"}}}`
	hasLogin := len(r.GetDockerConfigs()) > 0
	if hasLogin && string(r.GetDockerConfigs()[0]) != login {
		n.w.t.Errorf("the pull of %s has the logins %q", r.GetReference(), r.GetDockerConfigs())
	}
	if r.GetReference() == "registry.test/private" && r.GetPull() != wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED && !hasLogin {
		return nil, apierr.BadRequest("401 Unauthorized")
	}
	return n.nodeImages.InspectImage(ctx, r)
}

func TestLoginGoesOnlyWhereItIsNeeded(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Images = privateImages{nodeImages{w: w}}
	const file = "services: {secret: {image: registry.test/private}, open: {image: registry.test/public}}"
	w.ids["registry.test/public"] = "pulled"
	w.refused(w.tryUp(file, UpOptions{}), "401", "`docker login registry.test`")

	config := filepath.Join(t.TempDir(), "config.json")
	w.write(config, `{"auths": {"registry.test": {"auth": "good"}, "other.test": {"auth": "other"}}}`)
	w.Engine.ConfigFile = config
	w.must(w.project().Pull(t.Context(), w.load(file), PullOptions{}))
	w.up(file, UpOptions{})
	w.printed("registry.test/private needs your Docker credentials")
	w.has("secrets", filesSecret, loginsSecret)
	for _, path := range w.paths("pods/") {
		if got := w.pod(path).Spec.ImagePullSecrets; (len(got) > 0) != strings.Contains(path, "secret") {
			t.Errorf("%s has the pull secrets %v", path, got)
		}
	}

	w.Engine.ConfigFile = "" // another machine
	for _, services := range [][]string{nil, {"open"}} {
		if log := w.up(file, UpOptions{Services: services}); len(log) > 0 {
			t.Errorf("up %q without the login has written %q", services, log)
		}
	}
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.has("secrets", filesSecret)
}

// newFixtureWithLogin returns a fixture whose user has credentials for registry.test.
func newFixtureWithLogin(t *testing.T) *fixture {
	w := newFixture(t)
	w.Engine.ConfigFile = filepath.Join(t.TempDir(), "config.json")
	w.write(w.Engine.ConfigFile, `{"auths": {"registry.test": {"auth": "good"}}}`)
	return w
}

// An editor of the namespace can read the Secret, and can make a pull fail, for example by using up a registry's rate limit.
func TestStoringALoginNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixtureWithLogin(t)
	w.Images = privateImages{nodeImages{w: w}}
	const file = "services: {secret: {image: registry.test/private}}"
	w.decline()
	if err := w.tryUp(file, UpOptions{}); err == nil {
		t.Error("up has succeeded, although the user has declined")
	}
	w.printed("your Docker credentials for registry.test/private")
	w.has("secrets")

	w.up(file, UpOptions{Yes: true})
	w.has("secrets", filesSecret, loginsSecret)
	w.up(file, UpOptions{}) // the stored login works, so there is no question
}

// publicImages gives every image to all, but fails a pull that has the login "forged".
type publicImages struct{ nodeImages }

func (n publicImages) InspectImage(
	ctx context.Context, r *wherryv1.InspectImageRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	for _, config := range r.GetDockerConfigs() {
		if strings.Contains(string(config), "forged") {
			return nil, apierr.BadRequest("401 Unauthorized")
		}
		n.w.t.Errorf("the pull of the public image %s has the logins %s", r.GetReference(), config)
	}
	return n.nodeImages.InspectImage(ctx, r)
}

func TestForgedLoginIsNotReplacedByTheUsers(t *testing.T) {
	t.Parallel()
	w := newFixtureWithLogin(t)
	w.Images = publicImages{nodeImages{w: w}}
	const file = "services: {web: {image: registry.test/public, pull_policy: always}}"
	w.up(file, UpOptions{})
	forged := base64.StdEncoding.EncodeToString([]byte(`{"auths": {"registry.test/public": {"auth": "forged"}}}`))
	w.put(`{apiVersion: v1, kind: Secret, type: kubernetes.io/dockerconfigjson, data: {.dockerconfigjson: ` + forged + `},
		metadata: {name: ` + loginsSecret + `, namespace: shop, labels: {` + projects.ProjectLabel + `: shop}}}`)

	w.up(file, UpOptions{})
	for _, path := range w.paths("pods/") {
		if got := w.pod(path).Spec.ImagePullSecrets; len(got) > 0 {
			t.Errorf("%s has the pull secrets %v, want none", path, got)
		}
	}
}
