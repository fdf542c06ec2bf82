package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func (s *server) PullImage(_ context.Context, r *wherryv1.PullImageRequest) (*wherryv1.PullImageResponse, error) {
	s.images = append(s.images, r.GetReference())
	s.nodes = r.GetNodes()
	return &wherryv1.PullImageResponse{
		Images:   []*wherryv1.NodeImage{{Node: "n1", Id: "sha256:ab"}},
		Warnings: []string{"node n2 is off"},
	}, nil
}

func (s *server) RemoveImage(_ context.Context, r *wherryv1.RemoveImageRequest) (*wherryv1.RemoveImageResponse, error) {
	i := slices.Index(s.images, r.GetReference())
	if i < 0 {
		return nil, apierr.NotFound("images", r.GetReference())
	}
	s.images = slices.Delete(s.images, i, i+1)
	s.nodes = r.GetNodes()
	return &wherryv1.RemoveImageResponse{NodeCount: 1}, nil
}

func (s *server) PruneImages(_ context.Context, r *wherryv1.PruneImagesRequest) (*wherryv1.PruneImagesResponse, error) {
	pruned := &wherryv1.PruneImagesResponse{FreedBytes: 3 << 20}
	for _, tag := range s.images {
		pruned.Images = append(pruned.Images, &wherryv1.NodeImage{Node: "n1", Id: "sha256:ab", Tags: []string{tag}})
	}
	s.images = nil
	s.nodes = r.GetNodes()
	return pruned, nil
}

// TestImageChanges checks above all that --node limits the commands that delete.
func TestImageChanges(t *testing.T) {
	s, wherry := connectedCLI(t)
	for _, tt := range []struct {
		line, out, errOut, err string
		images, nodes          []string
	}{
		{line: "image pull c:1", out: "pulled c:1 (ab) on n1\n", errOut: "Warning: node n2 is off\n",
			images: []string{"a:1", "b:1", "c:1"}},
		{line: "image remove a:1 --node n1", out: "removed a:1 from 1 nodes\n",
			images: []string{"b:1"}, nodes: []string{"n1"}},
		{line: "image remove typo:1 b:1", err: "not found", images: []string{"a:1", "b:1"}},
		{line: "image prune --node n1,n2", nodes: []string{"n1", "n2"},
			out: "removed a:1 (ab) from n1\nremoved b:1 (ab) from n1\nfreed 3Mi\n"},
	} {
		t.Run(tt.line, func(t *testing.T) {
			s.images = []string{"a:1", "b:1"}
			s.nodes = nil
			out, errOut, err := wherry(tt.line)
			checkError(t, err, tt.err)
			checkEqual(t, "output", out, tt.out)
			if !strings.HasSuffix(errOut, tt.errOut) {
				t.Errorf("standard error is %q, want %q", errOut, tt.errOut)
			}
			checkEqual(t, "images", s.images, tt.images)
			checkEqual(t, "nodes", s.nodes, tt.nodes)
		})
	}
}

// exportStream delivers one message, and then ends with an error.
type exportStream struct {
	grpc.ClientStream
	end       error
	delivered bool
}

func (s *exportStream) Recv() (*wherryv1.ExportImageResponse, error) {
	if s.delivered {
		return nil, s.end
	}
	s.delivered = true
	return &wherryv1.ExportImageResponse{Data: []byte("new")}, nil
}

// filesIn returns the contents of the regular files directly in dir.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	checkError(t, err, "")
	all := map[string]string{}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		checkError(t, err, "")
		all[e.Name()] = string(text)
	}
	return all
}

func TestImageExportReplacesFileAtomically(t *testing.T) {
	for _, tt := range []struct {
		name      string
		end       error
		want, err string
	}{
		{name: "complete", end: io.EOF, want: "new"},
		{name: "cut off", end: errors.New("node lost"), want: "old", err: "node lost"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			file := write(t, filepath.Join(dir, "web.tar"), "old")
			checkError(t, receiveFile(&exportStream{end: tt.end}, file), tt.err)
			checkEqual(t, "files", filesIn(t, dir), map[string]string{"web.tar": tt.want})
		})
	}
}
