package imageservice

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/image/imports"
)

func errorOf[T any](_ T, err error) error { return err }

func TestEachMethodNeedsItsVerb(t *testing.T) {
	cases := []struct {
		name, verb string
		call       func(c *cluster) error
	}{
		{"list", "list", func(c *cluster) error {
			return errorOf(c.images.ListImages(c.Context(), &wherryv1.ListImagesRequest{}))
		}},
		{"pull", "create", func(c *cluster) error {
			return errorOf(c.images.PullImage(c.Context(), &wherryv1.PullImageRequest{}))
		}},
		{"verify", "create", func(c *cluster) error {
			return errorOf(c.images.VerifyImages(c.Context(), &wherryv1.VerifyImagesRequest{}))
		}},
		{"load", "create", func(c *cluster) error {
			_, _, err := c.load()
			return err
		}},
		{"import", "create", func(c *cluster) error {
			stream, err := c.images.ImportImages(c.Context())
			c.check(err)
			return errorOf(stream.CloseAndRecv())
		}},
		{"remove", "delete", func(c *cluster) error {
			return errorOf(c.images.RemoveImage(c.Context(), &wherryv1.RemoveImageRequest{}))
		}},
		{"prune", "delete", func(c *cluster) error {
			return errorOf(c.images.PruneImages(c.Context(), &wherryv1.PruneImagesRequest{}))
		}},
		{"inspect", "get", func(c *cluster) error { return errorOf(c.inspect(wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED)) }},
		{"export", "get", func(c *cluster) error {
			stream, err := c.images.ExportImage(c.Context(), &wherryv1.ExportImageRequest{})
			c.check(err)
			return errorOf(stream.Recv())
		}},
	}
	for _, verb := range []string{"get", "list", "create", "delete"} {
		c := newCluster(t, api.User{Name: verb}, nil)
		for _, tt := range cases {
			err := tt.call(c)
			if forbidden := apierr.KindOf(err) == apierr.ErrForbidden; forbidden == (verb == tt.verb) {
				t.Errorf("%s with the verb %s: got %v; it needs the verb %s", tt.name, verb, err, tt.verb)
			}
		}
	}
}

func TestWhichNodesAnswer(t *testing.T) {
	cases := []struct {
		name               string
		asked              []string
		answered, warnings []string
		kind               apierr.Kind
	}{
		{
			name:     "all nodes",
			answered: []string{"n1", "n2"},
			warnings: []string{
				"node lost is not connected",
				"node away is not connected",
				"node broken is left out: " + strings.Repeat("x", maxWarning),
				"node old does not support this command: upgrade its noded",
			},
		},
		{name: "a node that is named twice", asked: []string{"n2", "n2"}, answered: []string{"n2"}},
		{name: "a named node without a session", asked: []string{"n1", "away"}, kind: apierr.ErrUnavailable},
		{name: "a named node that is too old", asked: []string{"n1", "old"}, kind: apierr.ErrMethodNotAllowed},
		{name: "a named node that fails", asked: []string{"n1", "broken"}, kind: apierr.ErrUnavailable},
		{name: "an unknown node", asked: []string{"n1", "n9"}, kind: apierr.ErrNotFound},
	}
	c := newCluster(t, admin(), map[string]*node{"n1": {}, "n2": {}, "old": {old: true}, "broken": {broken: true}})
	c.addNode("away", corev1.ConditionTrue)
	c.addNode("lost", corev1.ConditionUnknown)
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			list, err := c.images.ListImages(t.Context(), &wherryv1.ListImagesRequest{Nodes: tt.asked})
			checkKind(t, err, tt.kind)
			equal(t, "nodes", nodesOf(list.GetImages()), tt.answered)
			equal(t, "warnings", list.GetWarnings(), tt.warnings)
		})
	}
}

func TestNoAnswerIsAnError(t *testing.T) {
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionUnknown} {
		t.Run("Ready is "+string(ready), func(t *testing.T) {
			c := newCluster(t, admin(), nil)
			c.addNode("n1", ready)
			c.addNode("n2", ready)
			_, err := c.images.ListImages(t.Context(), &wherryv1.ListImagesRequest{})
			checkKind(t, err, apierr.ErrUnavailable)
		})
	}
}

func TestRemoveImage(t *testing.T) {
	entry := imports.Entry{Name: appName, ID: "id"}
	cases := []struct {
		name      string
		request   *wherryv1.RemoveImageRequest
		inUse     bool // on n2
		conflicts int64
		kind      apierr.Kind
		left      []string // the images of n1 and n2
		entry     imports.Entry
		warnings  int
	}{
		{
			name:      "everywhere",
			request:   &wherryv1.RemoveImageRequest{Reference: appName},
			conflicts: 2,
			left:      []string{"", ""},
			entry:     imports.Entry{Name: appName, Removed: true},
		},
		{
			name:    "from one node",
			request: &wherryv1.RemoveImageRequest{Reference: appName, Nodes: []string{"n1"}},
			left:    []string{"", "id"},
			entry:   imports.Entry{Name: appName, ID: "id", Except: []string{"n1"}},
		},
		{
			name:    "a dry run",
			request: &wherryv1.RemoveImageRequest{Reference: appName, ValidateOnly: true},
			left:    []string{"id", "id"},
			entry:   entry,
		},
		{
			name:    "one node refuses",
			request: &wherryv1.RemoveImageRequest{Reference: appName},
			inUse:   true,
			kind:    apierr.ErrBadRequest,
			left:    []string{"id", "id"},
			entry:   entry,
		},
		{
			name:      "the list cannot be written",
			request:   &wherryv1.RemoveImageRequest{Reference: appName},
			conflicts: 1000,
			left:      []string{"", ""},
			entry:     entry,
			warnings:  1,
		},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			n1 := &node{image: "id"}
			n2 := &node{image: "id", inUse: tt.inUse}
			c := newCluster(t, admin(), map[string]*node{"n1": n1, "n2": n2})
			c.setImports(entry)
			c.conflicts.Store(tt.conflicts)
			answer, err := c.images.RemoveImage(t.Context(), tt.request)
			checkKind(t, err, tt.kind)
			equal(t, "images on the nodes", []string{n1.imageID(), n2.imageID()}, tt.left)
			equal(t, "imports", c.imports(), imports.List{tt.entry})
			equal(t, "number of warnings", len(answer.GetWarnings()), tt.warnings)
		})
	}
}

func TestRemoveUnknownImage(t *testing.T) {
	c := newCluster(t, admin(), map[string]*node{"n1": {}})
	_, err := c.images.RemoveImage(t.Context(), &wherryv1.RemoveImageRequest{Reference: appName})
	checkKind(t, err, apierr.ErrNotFound)
}
