package imageservice

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func (n *node) InspectImage(_ *internalv1.NodeInspectImageRequest, out internalv1.Node_InspectImageServer) error {
	for _, r := range n.inspection {
		if err := out.Send(r); err != nil {
			return err
		}
	}
	return nil
}

// inspect returns the responses for the node n1 as text.
func (c *cluster) inspect(pull wherryv1.ImagePull) (got []string, err error) {
	stream, err := c.images.InspectImage(c.Context(), &wherryv1.InspectImageRequest{Node: "n1", Reference: appName, Pull: pull})
	c.check(err)
	for {
		r, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return got, nil
		case err != nil:
			return got, err
		case r.GetImage() != nil:
			got = append(got, r.GetImage().GetUser()+" on "+r.GetImage().GetImage().GetNode())
		default:
			got = append(got, fmt.Sprint(r.GetDoneBytes(), " of ", r.GetTotalBytes()))
		}
	}
}

func TestInspectionIsNotTrusted(t *testing.T) {
	type responses = []*internalv1.NodeInspectImageResponse
	image := func(id, user string) *internalv1.NodeInspectImageResponse {
		details := &wherryv1.ImageDetails{Image: &wherryv1.NodeImage{Node: "forged", Id: id}, User: user}
		return &internalv1.NodeInspectImageResponse{Image: details}
	}
	good := image(digestOf("app"), "web")
	for _, tt := range []struct {
		name  string
		sent  responses
		want  []string
		fails bool
	}{
		{"progress, then the image", responses{{DoneBytes: 1, TotalBytes: 2}, good}, []string{"1 of 2", "web on n1"}, false},
		{"impossible progress", responses{{DoneBytes: 3, TotalBytes: 2}, {DoneBytes: -1, TotalBytes: -1}, good},
			[]string{"2 of 2", "0 of 0", "web on n1"}, false},
		{"two images", responses{good, good}, []string{"web on n1"}, false},
		{"no image", nil, nil, true},
		{"no ID", responses{{Image: &wherryv1.ImageDetails{}}}, nil, true},
		{"a name for an ID", responses{image("evil.test/app@"+digestOf("app"), "web")}, nil, true},
		{"too much", responses{image(digestOf("app"), strings.Repeat("x", maxInspectSize))}, nil, true},
	} {
		got, err := newCluster(t, admin(), map[string]*node{"n1": {inspection: tt.sent}}).inspect(wherryv1.ImagePull_IMAGE_PULL_MISSING)
		if (err != nil) != tt.fails {
			t.Errorf("%s: got the error %v", tt.name, err)
		}
		equal(t, tt.name, got, tt.want)
	}
}

func TestInspectionWithAPullNeedsBothVerbs(t *testing.T) {
	for _, verb := range []string{"get", "create"} {
		_, err := newCluster(t, api.User{Name: verb}, nil).inspect(wherryv1.ImagePull_IMAGE_PULL_MISSING)
		checkKind(t, err, apierr.ErrForbidden)
	}
	_, err := newCluster(t, admin(), nil).inspect(7)
	checkKind(t, err, apierr.ErrBadRequest)
}
