package imageupdates

import (
	"context"
	"regexp"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/imagetag"
)

const (
	// namespaceTimeout limits the check of a namespace, so that its registries cannot delay the other namespaces for long.
	namespaceTimeout = 10 * time.Minute
	// maxInstances limits the different images of one container that are compared with its tag.
	maxInstances = 3
	// maxTagsPerQuestion limits the work of a node for one list of tags.
	maxTagsPerQuestion = 16
	// maxAnswerBytes limits the answer of a node.
	maxAnswerBytes = 64 << 10
)

var (
	validDigest = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
	validTag    = regexp.MustCompile(`^\w[\w.-]{0,127}$`)
)

// pass is one check of several workloads. It asks each question once.
type pass struct {
	*Checker
	// tagsInUse has the versions of each repository, so that one list of tags serves all workloads of a node.
	tagsInUse map[listing][]tagInUse
	resolved  map[tagQuestion]tagAnswer
	listed    map[listQuestion]listAnswer
	// down has the registries that have not answered the current namespace.
	down map[string]*failure
}

// source is a repository with the credentials for it.
type source struct{ repository, credentials string }

// tagQuestion names the node, since a node must not answer for the pods of other nodes.
type tagQuestion struct {
	source
	tag, running, node string
}

type tagAnswer struct {
	*internalv1.ResolveTagResponse
	failure *failure
}

// listing names the node, which knows its architecture and the dates of its images.
type listing struct {
	source
	node string
}

type tagInUse struct{ tag, running string }

type listQuestion struct {
	listing
	part int // of tagsInUse
}

type listAnswer struct {
	*internalv1.FindNewerTagsResponse
	failure *failure
}

func (c *Checker) newPass(list []*workload) *pass {
	p := &pass{
		Checker:   c,
		tagsInUse: map[listing][]tagInUse{},
		resolved:  map[tagQuestion]tagAnswer{},
		listed:    map[listQuestion]listAnswer{},
		down:      map[string]*failure{},
	}
	for _, w := range list {
		id := w.credentials().id
		pods := w.pods()
		for _, c := range w.containers() {
			if places := p.instances(w, c, pods); imagetag.IsVersion(c.image.tag) && len(places) > 0 {
				p.noteUse(c.image, id, places[0])
			}
		}
	}
	return p
}

// noteUse adds an instance of an image to tagsInUse, unless it is there, and returns its place.
func (p *pass) noteUse(i image, credentials string, at instance) (listing, int) {
	l := listing{source{i.repository, credentials}, at.node}
	use := tagInUse{i.tag, at.running}
	if !slices.Contains(p.tagsInUse[l], use) {
		p.tagsInUse[l] = append(p.tagsInUse[l], use)
		delete(p.listed, listQuestion{l, (len(p.tagsInUse[l]) - 1) / maxTagsPerQuestion}) // that answer lacks the tag
	}
	return l, slices.Index(p.tagsInUse[l], use)
}

// check checks workloads, which are ordered by namespace, and calls visit with each result.
func (c *Checker) check(ctx context.Context, list []*workload, visit func(*workload, result) error) error {
	p := c.newPass(list)
	for len(list) > 0 {
		end := slices.IndexFunc(list, func(w *workload) bool { return w.key.Namespace != list[0].key.Namespace })
		if end < 0 {
			end = len(list)
		}
		if err := p.checkNamespace(ctx, list[:end], visit); err != nil {
			return err
		}
		list = list[end:]
	}
	return nil
}

// checkNamespace checks the workloads of one namespace. A namespace has one check at a time, however many users ask.
func (p *pass) checkNamespace(ctx context.Context, list []*workload, visit func(*workload, result) error) error {
	limited, cancel := context.WithTimeout(ctx, namespaceTimeout)
	defer cancel()
	// Without the lock, the time is over and no question is asked.
	if unlock, err := p.namespaces.Lock(limited, list[0].key.Namespace); err == nil {
		defer unlock()
	}
	clear(p.down)
	for _, w := range list {
		r := p.checkWorkload(limited, w)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := visit(w, r); err != nil {
			return err
		}
	}
	return nil
}

func (p *pass) checkWorkload(ctx context.Context, w *workload) result {
	r := result{Workload: w.key, Fingerprint: w.fingerprint(), Checked: time.Now()}
	pods := w.pods()
	creds := w.credentials()
	note := func(f *failure) string {
		if f.retry.After(r.Retry) {
			r.Retry = f.retry
		}
		return f.text
	}
	for _, c := range w.containers() {
		f := finding{Container: c.name, Image: c.image.text}
		places := p.instances(w, c, pods)
		failed := p.compare(ctx, &f, c, creds, places)
		if failed != nil && failed.local {
			continue
		}
		if failed != nil {
			f.Failure = note(failed)
		}
		registryAnswers := failed == nil || failed.denied // a tag that is gone may have successors
		if imagetag.IsVersion(c.image.tag) && registryAnswers {
			if failed := p.findNewer(ctx, &f, c, creds, places[0]); failed != nil {
				f.Incomplete = note(failed)
			}
		}
		if f.reportable() {
			r.Findings = append(r.Findings, f)
		}
	}
	return r
}

// instance is a node that can ask a registry for a workload, and the image of a container there.
type instance struct {
	node, arch, namespace string
	running               string // an imageID, or a name with a digest; empty if unknown
}

// instances returns connected nodes that run a container, one for each image and architecture. For a container without
// pods it returns a node that could run it: no other node may see the pull secrets.
func (c *Checker) instances(w *workload, of container, pods []*corev1.Pod) []instance {
	connected := c.Nodes.Nodes()
	var all []instance
	add := func(name, running string) {
		node, exists := w.snap.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
		if !exists || !slices.Contains(connected, name) {
			return
		}
		if of.image.digest != "" {
			running = of.image.repository + "@" + of.image.digest
		}
		i := instance{node: name, arch: node.Status.NodeInfo.Architecture, namespace: w.key.Namespace, running: running}
		same := func(other instance) bool { return other.arch == i.arch && other.running == i.running }
		if len(all) < maxInstances && !slices.ContainsFunc(all, same) {
			all = append(all, i)
		}
	}
	creds := w.credentials()
	possibleNodes := sync.OnceValues(func() (now, later []string) { return c.possibleNodes(w) })
	maySeeSecrets := func(pod *corev1.Pod) bool { // the node may have a pod of an older template
		if creds.areKnownTo(pod) {
			return true
		}
		now, later := possibleNodes()
		return slices.Contains(now, pod.Spec.NodeName) || slices.Contains(later, pod.Spec.NodeName)
	}
	started := false
	for _, pod := range pods {
		if id := imageID(pod, of.name, of.image.text); id != "" && maySeeSecrets(pod) {
			started = true
			add(pod.Spec.NodeName, id)
		}
	}
	if !started {
		if possible, _ := possibleNodes(); len(possible) > 0 {
			add(possible[0], "")
		}
	}
	return all
}

// compare finds out whether a container's tag has moved away from any of its instances.
func (p *pass) compare(ctx context.Context, f *finding, c container, creds credentials, places []instance) *failure {
	if len(places) == 0 {
		return nodeFailure("no node of the workload is connected, so none can ask the registry")
	}
	for _, at := range places {
		answer := p.resolve(ctx, c.image, c.image.tag, creds, at)
		if answer.failure != nil {
			return answer.failure
		}
		if answer.GetMoved() && at.running != "" {
			f.Moved = &move{To: answer.GetDigest(), From: answer.GetRunningDigest(), ImageID: clip(at.running), Reporter: at.node}
			return nil
		}
	}
	return nil
}

// hasValidDigests reports whether the digests in a node's answer are well-formed; the running digest may be missing.
// Nodes are not trusted, and an update writes a digest into the workload's image.
func hasValidDigests(resp *internalv1.ResolveTagResponse) bool {
	if !validDigest.MatchString(resp.GetDigest()) {
		return false
	}
	running := resp.GetRunningDigest()
	return running == "" || validDigest.MatchString(running)
}

// resolve asks for a tag, or for TAG@DIGEST, in the repository of an image.
func (p *pass) resolve(ctx context.Context, i image, tag string, creds credentials, at instance) tagAnswer {
	q := tagQuestion{source: source{i.repository, creds.id}, tag: tag, running: at.running, node: at.node}
	if answer, known := p.resolved[q]; known {
		return answer
	}
	if failed := p.down[i.registry]; failed != nil {
		return tagAnswer{failure: failed}
	}
	a := account{i.registry, creds.id}
	if failed := p.pacer.wait(ctx, a); failed != nil {
		return tagAnswer{failure: failed}
	}
	request := &internalv1.ResolveTagRequest{Reference: i.repository + ":" + tag, DockerConfigs: creds.configs, Running: at.running}
	resp, err := p.Nodes.ClientFor(at.node, at.namespace).ResolveTag(ctx, request, grpc.MaxCallRecvMsgSize(maxAnswerBytes))
	answer := tagAnswer{resp, p.pacer.failureOf(ctx, a, at.node, resp.GetFailure(), err)}
	switch {
	case answer.failure != nil && answer.failure.unavailable:
		p.down[i.registry] = answer.failure
	case answer.failure == nil && !hasValidDigests(resp):
		answer.failure = &failure{text: "node " + at.node + " has answered with an invalid digest; see its log"}
	}
	if err == nil { // another node may succeed
		p.resolved[q] = answer
	}
	return answer
}

// findNewer looks for the successors of a container's tag. It may find some and also fail.
func (p *pass) findNewer(ctx context.Context, f *finding, c container, creds credentials, at instance) *failure {
	l, index := p.noteUse(c.image, creds.id, at)
	q := listQuestion{listing: l, part: index / maxTagsPerQuestion}
	answer, known := p.listed[q]
	if !known {
		a := account{c.image.registry, creds.id}
		if failed := p.pacer.wait(ctx, a); failed != nil {
			return failed
		}
		uses := p.tagsInUse[l][q.part*maxTagsPerQuestion:]
		request := &internalv1.FindNewerTagsRequest{Repository: l.repository, DockerConfigs: creds.configs}
		for _, use := range uses[:min(len(uses), maxTagsPerQuestion)] {
			request.Tags = append(request.Tags, &internalv1.TagInUse{Tag: use.tag, Running: use.running})
		}
		resp, err := p.Nodes.ClientFor(at.node, at.namespace).FindNewerTags(ctx, request, grpc.MaxCallRecvMsgSize(maxAnswerBytes))
		answer = listAnswer{resp, p.pacer.failureOf(ctx, a, at.node, resp.GetFailure(), err)}
		if err == nil {
			p.listed[q] = answer
		}
	}
	if i := index % maxTagsPerQuestion; i < len(answer.GetNewer()) {
		f.Newer = imagetag.Find(c.image.tag, filter.Slice(answer.GetNewer()[i].GetTags(), validTag.MatchString))
	}
	if answer.failure == nil && answer.GetTruncated() {
		return &failure{text: "the repository has too many tags to read them all, so newer versions may be missing"}
	}
	return answer.failure
}
