package archtest

import (
	"strings"
	"testing"
)

func TestSecondTransportToNodes(t *testing.T) {
	const controller = "internal/controllers/job/call.go"
	const head = "package x\nimport (pb \"" + Module + "/gen/internalv1\")\n"
	for _, tt := range []struct {
		name, file, code string
		refused          bool
	}{
		{"a call of the service", controller, `var _ = nodes.Client("n1").Usage`, false},
		{"a client on a connection of its own", controller, "var _ = pb.NewNodeClient(conn)", true},
		{"a client of CSI's service Node", controller, "var _ = csi.NewNodeClient(conn)", false},
		{"a client in a test", "internal/controllers/job/call_test.go", "var _ = pb.NewNodeClient(conn)", false},
		{"the service on a port", "cmd/noded/serve.go", "var _ = pb.RegisterNodeServer", true},
		{"a raw connection to noded", controller, "var _ = nodes.DialBackend(ctx, api.Backend{Noded: true})", true},
		{"the same by the generated client", controller, "var _ = pb.DialStart{Noded: true}", true},
		{"noded's port", controller, `var _ = address + ":10250"`, true},
		{"a request in the session", "gen/internalv1/nodes.pb.go", "type SessionResponse_ImagesCall struct{}", true},
		{"a known message of the session", "gen/internalv1/nodes.pb.go", "type SessionResponse_Delta struct{}", false},
		{"another stream that the node opens", "gen/internalv1/nodes_grpc.pb.go", "type Nodes_StreamServer = any", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			found, err := Check(tree(tt.file, head+tt.code+"\n"), small())
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Contains(strings.Join(found, "\n"), useNodeService); got != tt.refused {
				t.Errorf("%s in %s: refused: %t, want %t; found %q", tt.code, tt.file, got, tt.refused, found)
			}
		})
	}
}
