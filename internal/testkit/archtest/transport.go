package archtest

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
)

// useNodeService is the advice of the rule that there is one way to call a node.
const useNodeService = "a second transport to nodes: add a method to the service Node, and call it through dispatch.Server.Client"

// transportUsers maps the names from which a transport to nodes can be built to the only packages that may use
// them.
var transportUsers = map[string]string{
	// The tunnel.
	"internalv1.NewNodeClient":              "dispatch",
	"internalv1.RegisterNodeServer":         "node/nodelink",
	"internalv1.SessionResponse_OpenTunnel": "dispatch node/nodelink",
	// Connections to noded's HTTP server are only for the users of the proxy subresource.
	"internalv1.DialStart": "nodecalls/podstreams node/nodeservice",
	"DialBackend":          "kubeapi nodecalls/podstreams",
}

// oneTransport checks that only the tunnel leads from the control plane to a node.
func (b *body) oneTransport() {
	ast.Inspect(b.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			users := transportUsers[b.qualified(n)]
			if users != "" && !lists(users, b.source.dir) {
				b.report(b.source, b.line(n), "%s is only for [%s]; this is %s", types.ExprString(n), users, useNodeService)
			}
		case *ast.BasicLit:
			if strings.Contains(n.Value, "10250") && b.inControlPlane() && !lists("nodecalls/podstreams", b.source.dir) {
				b.report(b.source, b.line(n), "noded's port 10250 is %s", useNodeService)
			}
		}
		return true
	})
}

// qualified returns a selected name as transportUsers has it, however the file has named its imports.
func (b *body) qualified(s *ast.SelectorExpr) string {
	if selects(s, b.nameOf(Module+"/gen/internalv1")) {
		return "internalv1." + s.Sel.Name
	}
	return s.Sel.Name
}

func (b *body) inControlPlane() bool {
	return b.source.dir == "cmd/controld" || b.rules.Folders[folder(b.source.dir)].Side == Control
}

// sessionParts has, by the prefix of their generated names, the messages that a member may send in a session
// and the streams of the service Nodes.
var sessionParts = map[string][]string{
	"SessionResponse_": {"Welcome", "Delta", "StatusAck", "HeartbeatAck", "OpenTunnel"},
	"Nodes_":           {"SessionClient", "SessionServer", "TunnelClient", "TunnelServer"},
}

// sessionProtocol checks, in generated code, that the session has no further way to ask a node for something.
func (b *body) sessionProtocol() {
	ast.Inspect(b.file, func(n ast.Node) bool {
		declared, ok := n.(*ast.TypeSpec)
		if !ok {
			return true
		}
		for prefix, known := range sessionParts {
			if part, ok := strings.CutPrefix(declared.Name.Name, prefix); ok && !slices.Contains(known, part) {
				b.report(b.source, b.line(n), "%s may be %s", declared.Name.Name, useNodeService)
			}
		}
		return true
	})
}
