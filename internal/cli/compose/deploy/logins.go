package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// loginsSecret names the image pull secret of a project. Because of the dot, no Compose file can mount it.
const loginsSecret = "wherry-compose.logins"

// logins has the credentials with which the node pulls a project's private images. A login of this user goes to the
// cluster only for a repository that the node cannot pull without it.
type logins struct {
	local func() (docker.Logins, error)

	mu sync.Mutex
	// used has the entries of loginsSecret, by repository. added lists the repositories that this command has set.
	used  map[string]docker.Login
	added []string
}

func (p *Project) loginsOf(s *state) *logins {
	l := &logins{local: sync.OnceValues(p.Engine.Logins), used: map[string]docker.Login{}}
	o := s.objects[key{secretKind, p.Namespace, loginsSecret}]
	if o == nil || !p.scope.owns(o) {
		return l
	}
	var secret corev1.Secret
	var config docker.Logins
	err := convert(o.Object, &secret)
	if err == nil && json.Unmarshal(secret.Data[corev1.DockerConfigJsonKey], &config) == nil && config.Auths != nil {
		l.used = config.Auths // a damaged Secret is written anew
	}
	return l
}

// repositoryOf returns the registry of an image, and its full name without tag and digest. Both are empty for a bad name.
func repositoryOf(image string) (registry, repository string) {
	name, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return "", ""
	}
	return reference.Domain(name), name.Name()
}

func (l *logins) get(image string) docker.Login {
	_, repository := repositoryOf(image)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.used[repository]
}

func (l *logins) set(image string, login docker.Login) {
	_, repository := repositoryOf(image)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used[repository] = login
	l.added = append(l.added, repository)
}

func (l *logins) forget(image string) {
	_, repository := repositoryOf(image)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.used, repository)
}

// mayLack reports whether pods may need a login of this user for an image that the node has, as after `pull` or `down`.
func (l *logins) mayLack(image string) bool {
	registry, _ := repositoryOf(image)
	local, err := l.local()
	return err == nil && local.Has(registry) && l.get(image) == docker.Login{}
}

func dockerConfig(byRepository map[string]docker.Login) []byte {
	text, _ := json.Marshal(docker.Logins{Auths: byRepository}) // strings always marshal
	return text
}

// obtain has the node pull an image. If the cluster's and the project's logins do not suffice, it tries the user's.
func (p *imagePlan) obtain(ctx context.Context, name string, mode wherryv1.ImagePull, show func(string)) (translate.Image, error) {
	registry, repository := repositoryOf(name)
	try := func(login docker.Login) (translate.Image, error) {
		if login == (docker.Login{}) {
			return p.inspect(ctx, name, mode, show)
		}
		return p.inspect(ctx, name, mode, show, dockerConfig(map[string]docker.Login{repository: login}))
	}
	stored := p.logins.get(name)
	image, pullErr := try(stored)
	if pullErr == nil || ctx.Err() != nil {
		return image, pullErr
	}
	local, err := p.logins.local()
	if err != nil {
		return image, errors.Join(pullErr, err)
	}
	if !local.Has(registry) {
		if errors.Is(pullErr, apierr.ErrNotFound) || errors.Is(pullErr, apierr.ErrUnavailable) { // no registry has asked for a login
			return image, pullErr
		}
		return image, fmt.Errorf("%w\n  (for a private image, it is enough to run `docker login %s` as this user)", pullErr, registry)
	}
	login, err := local.Get(ctx, registry)
	if err != nil || login == stored {
		return image, errors.Join(pullErr, err)
	}
	// An editor of the namespace may have forged the stored login, to get the user's login in its place.
	if stored != (docker.Login{}) {
		if image, err = try(docker.Login{}); err == nil {
			p.logins.forget(name)
			return image, nil
		}
	}
	if image, err = try(login); err == nil {
		p.logins.set(name, login)
	}
	return image, err
}

// addedLogins returns the user's credentials that this command would store.
func (p *accessPlan) addedLogins() []access {
	var all []access
	for _, repository := range slices.Sorted(slices.Values(p.changes.logins.added)) {
		text := fmt.Sprintf("pulls with your Docker credentials for %s, which all readers of the project's Secrets can see", repository)
		all = append(all, access{service: everyService, text: text})
	}
	return all
}

// needsLogin reports whether one of a workload's images is pulled with a login of the project.
func (p *objectPlan) needsLogin(t translate.Workload) bool {
	return slices.ContainsFunc(t.Services, func(s translate.Service) bool {
		return slices.ContainsFunc(s.Images, func(image string) bool { return p.logins.get(image) != docker.Login{} })
	})
}

// loginSupport returns the image pull secret, if a selected service needs it.
func (p *objectPlan) loginSupport() []translate.Object {
	if !slices.ContainsFunc(p.services.result.Workloads, p.needsLogin) {
		return nil
	}
	for _, repository := range p.logins.added {
		p.found.warn("%s needs your Docker credentials, which the Secret %s/%s holds until `down`", repository, p.Namespace, loginsSecret)
	}
	labels := map[string]string{projects.ProjectLabel: p.scope.label()}
	return []translate.Object{&corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: secretKind},
		ObjectMeta: metav1.ObjectMeta{Name: loginsSecret, Namespace: p.Namespace, Labels: labels},
		Type:       corev1.SecretTypeDockerConfigJson,
		Data:       map[string][]byte{corev1.DockerConfigJsonKey: dockerConfig(p.logins.used)},
	}}
}
