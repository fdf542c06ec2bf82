package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// parallelPulls limits the images that are pulled at once.
const parallelPulls = 4

// need is an image that the services need.
type need struct {
	image   string
	service types.ServiceConfig
	// buildable means that the service has a build section for the image.
	buildable bool
	// pull and build say how the node gets the image. With both, it is built if the pull fails.
	pull, build bool
	// taken means that the node has an image with this name already, or that the name is imported elsewhere in the cluster.
	taken bool
	// tentative means that the node has not been asked for the image yet, so the build may not take place.
	tentative bool
}

// imagePlan is the part of a plan that finds, pulls and builds the images.
type imagePlan struct {
	*request
	site     *sitePlan
	services *servicePlan

	logins *logins
	// present has the images that the node has.
	present map[string]translate.Image
}

// needs returns the images of the selected services. If several services have an image, one that builds it stands for all.
func (p *imagePlan) needs() []need {
	var all []need
	for _, w := range p.services.result.Workloads {
		for _, s := range w.Services {
			config := p.file.Services[s.Name]
			for i, image := range s.Images {
				n := need{image: image, service: config, buildable: i == 0 && config.Build != nil}
				at := slices.IndexFunc(all, func(other need) bool { return other.image == image })
				if at < 0 {
					all = append(all, n)
				} else if n.buildable && !all[at].buildable {
					all[at] = n
				}
			}
		}
	}
	return all
}

// possibleBuilds returns the images that would be built if the node had none.
func (p *imagePlan) possibleBuilds() []need {
	all := p.needs()
	for i, n := range all {
		_, all[i].build = p.howToGet(n, false)
		all[i].tentative = true
	}
	return filter.Slice(all, func(n need) bool { return n.build })
}

// findImages reads the images that the node has. It returns the images to pull or build, and a refusal for each image
// that is not available.
func (p *imagePlan) findImages(ctx context.Context) ([]need, Refusals, error) {
	var mu sync.Mutex
	taken := map[string]bool{}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for _, n := range p.needs() {
		g.Go(func() error {
			image, err := p.inspect(ctx, n.image, wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED, func(string) {})
			if errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrBadRequest) { // the translation refuses a bad name
				return nil
			}
			if errors.Is(err, apierr.ErrConflict) { // imported on a node that is down
				mu.Lock()
				defer mu.Unlock()
				taken[n.image] = true
				return nil
			}
			if err == nil && p.logins.mayLack(n.image) { // asks no registry if all pods may use the image
				image, err = p.obtain(ctx, n.image, wherryv1.ImagePull_IMAGE_PULL_MISSING, func(string) {})
			}
			mu.Lock()
			defer mu.Unlock()
			p.present[n.image] = image
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, nil, err
	}
	var pending []need
	var refusals Refusals
	for _, n := range p.needs() {
		_, present := p.present[n.image]
		n.pull, n.build = p.howToGet(n, present)
		n.taken = present || taken[n.image]
		switch {
		case n.build && !n.pull && p.Engine.Program == "":
			refusals.add("services.%s.build: %v; install one, or build the image %s elsewhere and load it with `wherry image import`",
				n.service.Name, docker.ErrMissing, n.image)
		case n.pull || n.build:
			pending = append(pending, n)
		case !present:
			refusals.add("services.%s.image: node %s lacks %s, which may be neither pulled nor built; load it with `wherry image import`",
				n.service.Name, p.site.node.Name, n.image)
		}
	}
	return pending, refusals, nil
}

// howToGet reports whether to pull an image and whether to build it. With both, the build is the fallback for a failed pull.
func (p *imagePlan) howToGet(n need, present bool) (pull, build bool) {
	policy, interval, _ := n.service.GetPullPolicy() // the schema has checked it
	if p.options.Pull != "policy" {
		policy = cmp.Or(p.options.Pull, policy)
	}
	mayBuild := n.buildable && !p.options.NoBuild
	onlyBuilt := n.buildable && n.service.Image == ""
	mayPull := allowsPull(policy) && !onlyBuilt
	wantsBuild := p.options.Build || policy == types.PullPolicyBuild
	if mayBuild && wantsBuild {
		return false, true
	}
	expired := policy == types.PullPolicyRefresh && time.Since(p.record.Pulled[n.image]) > interval
	wantsPull := !present || expired || policy == types.PullPolicyAlways || p.mayBeBehind(n)
	return mayPull && wantsPull, mayBuild && !present
}

func allowsPull(policy string) bool {
	return policy != types.PullPolicyNever && policy != types.PullPolicyBuild
}

// getImages pulls and builds images, and reads their configurations.
func (p *imagePlan) getImages(ctx context.Context, pending []need) error {
	failures := make([]error, len(pending))
	images := make([]translate.Image, len(pending))
	var g errgroup.Group
	g.SetLimit(parallelPulls)
	for i, n := range pending {
		if n.pull {
			g.Go(func() error {
				images[i], failures[i] = p.pull(ctx, n.image)
				return nil
			})
		}
	}
	_ = g.Wait() // the errors are in failures
	for i, n := range pending {
		pulled := n.pull && failures[i] == nil
		if n.build && !pulled && ctx.Err() == nil {
			pullErr := failures[i]
			images[i], failures[i] = p.build(ctx, n)
			if failures[i] != nil {
				failures[i] = errors.Join(pullErr, failures[i])
			}
		}
		if failures[i] != nil {
			continue
		}
		p.present[n.image] = images[i]
		if policy, _, _ := n.service.GetPullPolicy(); policy == types.PullPolicyRefresh {
			p.record.Pulled = with(p.record.Pulled, n.image, time.Now())
		}
	}
	return cmp.Or(ctx.Err(), errors.Join(failures...))
}

func with(times map[string]time.Time, name string, t time.Time) map[string]time.Time {
	if times == nil {
		times = map[string]time.Time{}
	}
	times[name] = t
	return times
}

func (p *imagePlan) pull(ctx context.Context, name string) (translate.Image, error) {
	report := func(event string) {
		if !p.options.QuietPull {
			p.out.printf(" Image %s  %s", name, event)
		}
	}
	report("Pulling")
	progress := p.Progress("pulling " + name)
	defer progress.Done()
	mode := wherryv1.ImagePull_IMAGE_PULL_ALWAYS
	if _, present := p.present[name]; !present && p.options.Pull != types.PullPolicyAlways {
		mode = wherryv1.ImagePull_IMAGE_PULL_MISSING // also finds an imported image on other nodes
	}
	image, err := p.obtain(ctx, name, mode, progress.Set)
	switch {
	case err != nil:
	case image.Imported:
		report("Imported, so not pulled")
	default:
		report("Pulled")
	}
	return image, err
}

func (p *imagePlan) build(ctx context.Context, n need) (translate.Image, error) {
	p.out.printf(" Image %s  Building", n.image)
	platform := "linux/" + p.site.node.Status.NodeInfo.Architecture
	err := p.Engine.Build(ctx, p.file.Project, n.service, n.image, platform, p.ErrOut)
	if err == nil {
		err = p.Engine.Save(ctx, n.image, func(archive io.Reader) error { return p.ImportImage(ctx, p.site.candidateNames(), archive) })
	}
	if err != nil {
		return translate.Image{}, fmt.Errorf("build service %s: %w", n.service.Name, err)
	}
	p.out.printf(" Image %s  Built", n.image)
	return p.inspect(ctx, n.image, wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED, func(string) {})
}

func (p *imagePlan) inspect(
	ctx context.Context, name string, pull wherryv1.ImagePull, show func(string), dockerConfigs ...[]byte,
) (translate.Image, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request := &wherryv1.InspectImageRequest{Node: p.site.node.Name, Reference: name, Pull: pull, DockerConfigs: dockerConfigs}
	stream, err := p.Images.InspectImage(ctx, request)
	for err == nil {
		var m *wherryv1.InspectImageResponse
		m, err = stream.Recv()
		if m.GetImage() != nil {
			image := imageOf(m.GetImage())
			image.Digest = digestIn(name, m.GetImage().GetImage())
			return image, nil
		}
		show(fmt.Sprintf("%d MB of %d MB", m.GetDoneBytes()/1e6, m.GetTotalBytes()/1e6))
	}
	return translate.Image{}, fmt.Errorf("image %s on node %s: %w", name, p.site.node.Name, err)
}

func imageOf(d *wherryv1.ImageDetails) translate.Image {
	check := d.GetHealthcheck()
	image := translate.Image{
		ID:       d.GetImage().GetId(),
		Imported: d.GetImage().GetImported(),
		User:     d.GetUser(),
		Cmd:      d.GetCmd(),
		Shell:    d.GetShell(),
		Volumes:  d.GetVolumes(),
		Ports:    d.GetExposedPorts(),
		Health: translate.Health{
			Test:        check.GetTest(),
			Interval:    check.GetInterval().AsDuration(),
			Timeout:     check.GetTimeout().AsDuration(),
			StartPeriod: check.GetStartPeriod().AsDuration(),
			Retries:     int(check.GetRetries()),
		},
		Users:  map[string]translate.User{},
		Groups: map[string]int64{},
	}
	for _, u := range slices.Backward(d.GetUsers()) { // the first entry of a name counts
		image.Users[u.GetName()] = translate.User{UID: int64(u.GetUserId()), GID: int64(u.GetGroupId())}
	}
	for _, g := range slices.Backward(d.GetGroups()) {
		image.Groups[g.GetName()] = int64(g.GetGroupId())
	}
	return image
}

// PullOptions has the flags of Pull.
type PullOptions struct {
	UpOptions
	IgnoreBuildable, IgnoreFailures bool
}

// Pull pulls the images of the selected services on the project's node. It skips images that are only built.
func (p *Project) Pull(ctx context.Context, file *project.Project, o PullOptions) error {
	o.Pull = types.PullPolicyAlways
	pl, err := p.newPlan(ctx, file, o.UpOptions)
	if err != nil {
		return err
	}
	if err := pl.access.allowReading(ctx, nil); err != nil {
		return err
	}
	var pending []need
	for _, n := range pl.images.needs() {
		leftToBuild := n.buildable && (o.IgnoreBuildable || n.service.Image == "")
		n.pull = allowsPull(n.service.PullPolicy) && !leftToBuild
		if n.pull {
			pending = append(pending, n)
		} else if !o.QuietPull {
			p.out.printf(" Image %s  Skipped", n.image)
		}
	}
	err = pl.images.getImages(ctx, pending)
	if err != nil && o.IgnoreFailures && ctx.Err() == nil {
		p.out.warn("%v", err)
		return nil
	}
	return err
}

// Convert translates a project for its node, with the images that the node has or pulls.
func (p *Project) Convert(ctx context.Context, file *project.Project, o UpOptions) (*translate.Result, error) {
	o.NoBuild = true
	pl, err := p.newPlan(ctx, file, o)
	if err != nil {
		return nil, err
	}
	pl.services.salt = "" // the same file must give the same manifests
	if err := pl.access.allowReading(ctx, nil); err != nil {
		return nil, err
	}
	pending, _, err := pl.images.findImages(ctx) // the translation warns of the images that are missing
	if err != nil {
		return nil, err
	}
	if err := pl.images.getImages(ctx, pending); err != nil {
		return nil, err
	}
	pl.translate(true)
	return pl.services.result, nil
}
