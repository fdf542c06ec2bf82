package cli

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// imageCheck is a Status service, and the stream of its one check.
type imageCheck struct {
	wherryv1.StatusClient
	grpc.ClientStream
	responses []*wherryv1.CheckImagesResponse
}

func (c *imageCheck) CheckImages(
	context.Context, *wherryv1.CheckImagesRequest, ...grpc.CallOption,
) (wherryv1.Status_CheckImagesClient, error) {
	return c, nil
}

func (c *imageCheck) Recv() (*wherryv1.CheckImagesResponse, error) {
	if len(c.responses) == 0 {
		return nil, io.EOF
	}
	next := c.responses[0]
	c.responses = c.responses[1:]
	return next, nil
}

func TestImageOutdated(t *testing.T) {
	web := &wherryv1.Subject{Kind: "Deployment", Namespace: "a", Name: "web"}
	updates := []*wherryv1.ImageUpdate{
		{Workload: web, Container: "app", Image: "app:1", Major: "2", AutoUpdate: "digest", Held: "it is paused"},
		{Workload: web, Container: "side", Image: "side", Failure: "no answer"},
	}
	tests := []struct {
		name             string
		updates          []*wherryv1.ImageUpdate
		output           outputFormat
		wantOut, wantErr string
	}{
		{name: "up to date", wantErr: "No newer images found for 2 workloads\n"},
		{name: "up to date, as JSON", output: "json", wantOut: "[]\n"},
		{
			name:    "outdated",
			updates: updates,
			wantOut: "WORKLOAD           CONTAINER   IMAGE   NEWER     UPDATE\n" +
				"deployment a/web   app         app:1   major 2   held\n\n" +
				"Wherry does not update container app of deployment a/web: it is paused.\n",
			wantErr: "Warning: container side of deployment a/web is not fully checked: no answer\n",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out, errOut strings.Builder
			c := newConsole(genericiooptions.IOStreams{Out: &out, ErrOut: io.Discard})
			c.ErrOut = &errOut // without the progress, which depends on the time
			client := &imageCheck{responses: []*wherryv1.CheckImagesResponse{{Done: 1, Total: 2}, {Done: 2, Total: 2, Updates: tt.updates}}}
			if err := c.showOutdated(t.Context(), client, "a", tt.output); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff([]string{tt.wantOut, tt.wantErr}, []string{out.String(), errOut.String()}); diff != "" {
				t.Errorf("output and errors (-want +got):\n%s", diff)
			}
		})
	}
}

func TestStatusNotesNewerImages(t *testing.T) {
	var out strings.Builder
	status := &wherryv1.GetStatusResponse{HasLeader: true, ImageUpdates: []*wherryv1.ImageUpdate{{Patch: "1.0.1"}}}
	err := showStatus(t.Context(), fixedStatus{status: status}, printerTo(&out), "", "")
	if want := "Images   1 workload with newer images: see"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("got %q, %v; want %q and no error", out.String(), err, want)
	}
}
