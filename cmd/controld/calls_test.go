package main

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// access says who may make a call besides an administrator. The others get PERMISSION_DENIED, or UNAUTHENTICATED if they
// have no credentials.
type access struct {
	// node is a node that runs no pod of the namespace victim.
	node bool
	// viewer has the role view in all namespaces.
	viewer bool
	// editor has the role edit in another namespace.
	editor bool
}

var (
	administrators = access{}
	viewers        = access{viewer: true}
	tenants        = access{viewer: true, editor: true}
	allUsers       = access{node: true, viewer: true, editor: true}
)

// publicCall is a valid request to a public method.
type publicCall struct {
	method  string
	allowed access
	request proto.Message
}

// publicCalls has at least one row for each method of wherry.v1.
func publicCalls(b *callsBed) []publicCall {
	const image = "private.test/app:1"
	target := func(resource, name string) *wherryv1.Target {
		return &wherryv1.Target{Version: "v1", Resource: resource, Namespace: "victim", Name: name}
	}
	configMap := func(name string) *wherryv1.Object {
		text := `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "` + name + `"}, "data": {"a": "b"}}`
		return &wherryv1.Object{Content: &wherryv1.Object_Json{Json: text}}
	}
	existing := target("configmaps", "private-map")
	briefly := durationpb.New(10 * time.Millisecond)
	logs := &wherryv1.LogsRequest{Namespace: "victim", Pod: "private-pod", Container: "main"}
	archived, archive := testImage(b.t)
	return []publicCall{
		{"Backups.ConfigureBackups", administrators, &wherryv1.ConfigureBackupsRequest{Address: b.backups, Passphrase: "new"}},
		{"Backups.ListBackups", administrators, &wherryv1.ListBackupsRequest{}},
		{"Backups.RunBackups", administrators,
			&wherryv1.RunBackupsRequest{Task: wherryv1.BackupTask_BACKUP_TASK_BACKUP, Series: []string{"cluster"}}},

		{"Cluster.AddUser", administrators,
			&wherryv1.AddUserRequest{Name: "new", Role: wherryv1.UserRole_USER_ROLE_ADMIN, Namespace: "victim"}},
		{"Cluster.CreateToken", administrators, &wherryv1.CreateTokenRequest{Role: wherryv1.Role_ROLE_CONTROL}},
		{"Cluster.DeleteToken", administrators, &wherryv1.DeleteTokenRequest{Id: b.joinToken}},
		{"Cluster.ExportState", administrators, &wherryv1.ExportStateRequest{}},
		{"Cluster.FinishUpgrade", administrators, &wherryv1.FinishUpgradeRequest{}},
		{"Cluster.GetVersions", administrators, &wherryv1.GetVersionsRequest{}},
		{"Cluster.ListMembers", administrators, &wherryv1.ListMembersRequest{}},
		{"Cluster.ListTokens", administrators, &wherryv1.ListTokensRequest{}},
		{"Cluster.ListUsers", administrators, &wherryv1.ListUsersRequest{}},
		{"Cluster.RemoveMember", administrators, &wherryv1.RemoveMemberRequest{Id: b.standby}},
		{"Cluster.RemoveNode", administrators, &wherryv1.RemoveNodeRequest{Name: "n1"}},
		{"Cluster.RevokeUser", administrators, &wherryv1.RevokeUserRequest{Name: "viewer"}},
		{"Cluster.RotateCA", administrators, &wherryv1.RotateCARequest{}},
		{"Cluster.RotateSealingKey", administrators, &wherryv1.RotateSealingKeyRequest{}},
		{"Cluster.RotateTokenKey", administrators, &wherryv1.RotateTokenKeyRequest{}},
		{"Cluster.RotateTokenKey", administrators, &wherryv1.RotateTokenKeyRequest{Finish: true}},
		{"Cluster.SetStandby", administrators, &wherryv1.SetStandbyRequest{Id: b.standby}},
		// The only voter cannot hand over. Package cluster tests validate_only with more voters.
		{"Cluster.TransferLeadership", administrators, &wherryv1.TransferLeadershipRequest{Id: b.d.member.ID}},

		{"Diagnostics.DiagnoseDaemon", administrators, &wherryv1.DiagnoseDaemonRequest{Node: "n2", Daemon: wherryv1.Daemon_DAEMON_NODED}},

		{"History.ListRestorePoints", viewers, &wherryv1.ListRestorePointsRequest{Namespace: "victim"}},
		{"History.ListRestorePoints", tenants, &wherryv1.ListRestorePointsRequest{Namespace: "other"}},
		{"History.RestoreApplication", administrators, &wherryv1.RestoreApplicationRequest{Namespace: "victim"}},
		{"History.RestoreApplication", administrators, &wherryv1.RestoreApplicationRequest{Namespace: "other"}},
		{"History.CancelRestore", administrators, &wherryv1.CancelRestoreRequest{Namespace: "victim"}},
		{"History.CancelRestore", administrators, &wherryv1.CancelRestoreRequest{Namespace: "other"}},
		{"History.CreateUpdatePoint", administrators, &wherryv1.CreateUpdatePointRequest{Namespace: "victim"}},
		{"History.CreateUpdatePoint", administrators, &wherryv1.CreateUpdatePointRequest{Namespace: "other"}},
		{"History.RememberProject", administrators, &wherryv1.RememberProjectRequest{Namespace: "victim"}},
		{"History.RememberProject", administrators, &wherryv1.RememberProjectRequest{Namespace: "other"}},

		{"Images.ExportImage", administrators, &wherryv1.ExportImageRequest{Node: "n2", Reference: image}},
		{"Images.ImportImages", administrators, &wherryv1.ImportImagesRequest{Data: archive}},
		{"Images.InspectImage", administrators, &wherryv1.InspectImageRequest{Node: "n2", Reference: image}},
		{"Images.InspectImage", administrators,
			&wherryv1.InspectImageRequest{Node: "n2", Reference: image, Pull: wherryv1.ImagePull_IMAGE_PULL_ALWAYS}},
		{"Images.ListImages", administrators, &wherryv1.ListImagesRequest{}},
		{"Images.LoadImages", administrators, &wherryv1.LoadImagesRequest{Images: []*wherryv1.ArchivedImage{archived}}},
		{"Images.PruneImages", administrators, &wherryv1.PruneImagesRequest{}},
		{"Images.PullImage", administrators, &wherryv1.PullImageRequest{Reference: image}},
		{"Images.RemoveImage", administrators, &wherryv1.RemoveImageRequest{Reference: image}},
		{"Images.VerifyImages", administrators, &wherryv1.VerifyImagesRequest{}},

		{"Pods.Connect", administrators, &wherryv1.ConnectRequest{Request: &wherryv1.ConnectRequest_Start{
			Start: &wherryv1.ConnectStart{Resource: "pods", Namespace: "victim", Name: "private-pod", Port: "80"}}}},
		{"Pods.EndedLogs", viewers, &wherryv1.EndedLogsRequest{Node: "n2", PodUid: "1", Request: logs}},
		{"Pods.Exec", administrators, &wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{
			Start: &wherryv1.ExecStart{Namespace: "victim", Pod: "private-pod", Command: []string{"id"}}}}},
		{"Pods.ListEndedPods", viewers, &wherryv1.ListEndedPodsRequest{Namespace: "victim"}},
		{"Pods.Logs", viewers, logs},
		{"Pods.PortForward", administrators, &wherryv1.PortForwardRequest{Request: &wherryv1.PortForwardRequest_Start{
			Start: &wherryv1.PortForwardStart{Namespace: "victim", Pod: "private-pod", Port: 80}}}},

		{"Resources.Apply", administrators, &wherryv1.ApplyRequest{Namespace: "victim", Manifest: configMap("new").GetJson()}},
		{"Resources.Create", administrators, &wherryv1.CreateRequest{Target: target("configmaps", ""), Object: configMap("new")}},
		{"Resources.Delete", administrators, &wherryv1.DeleteRequest{Target: existing}},
		{"Resources.DeleteCollection", administrators, &wherryv1.DeleteCollectionRequest{Target: target("configmaps", "")}},
		{"Resources.Get", viewers, &wherryv1.GetRequest{Target: existing}},
		{"Resources.Get", administrators, &wherryv1.GetRequest{Target: target("secrets", "private-secret")}},
		{"Resources.List", viewers, &wherryv1.ListRequest{Target: target("pods", "")}},
		{"Resources.List", administrators, &wherryv1.ListRequest{Target: &wherryv1.Target{Version: "v1", Resource: "secrets"}}},
		{"Resources.ListKinds", allUsers, &wherryv1.ListKindsRequest{}},
		{"Resources.Patch", administrators,
			&wherryv1.PatchRequest{Target: existing, Type: wherryv1.PatchType_PATCH_TYPE_MERGE, Patch: `{"data": {"a": "b"}}`}},
		{"Resources.Update", administrators, &wherryv1.UpdateRequest{Target: existing, Object: configMap("private-map")}},
		{"Resources.Watch", viewers, &wherryv1.WatchRequest{Target: target("pods", ""), Timeout: briefly}},
		{"Resources.Watch", administrators, &wherryv1.WatchRequest{Target: target("secrets", ""), Timeout: briefly}},

		{"Routes.ListRoutes", viewers, &wherryv1.ListRoutesRequest{}},
		{"Routes.ListRoutes", viewers, &wherryv1.ListRoutesRequest{Namespace: "victim"}},
		{"Routes.ListRoutes", tenants, &wherryv1.ListRoutesRequest{Namespace: "other"}},

		{"Status.CheckImages", allUsers, &wherryv1.CheckImagesRequest{}},
		{"Status.CheckImages", viewers, &wherryv1.CheckImagesRequest{Namespace: "victim"}},
		{"Status.ExplainObject", viewers, &wherryv1.ExplainObjectRequest{Resource: "pods", Namespace: "victim", Name: "private-pod"}},
		{"Status.ExplainObject", administrators,
			&wherryv1.ExplainObjectRequest{Resource: "secrets", Namespace: "victim", Name: "private-secret"}},
		{"Status.GetStatus", allUsers, &wherryv1.GetStatusRequest{}},
		{"Status.GetStatus", viewers, &wherryv1.GetStatusRequest{Namespace: "victim"}},
		{"Status.GetStatus", tenants, &wherryv1.GetStatusRequest{Namespace: "other"}},
		{"Status.GetUsage", allUsers, &wherryv1.GetUsageRequest{}},
		{"Status.GetUsage", viewers,
			&wherryv1.GetUsageRequest{Subject: &wherryv1.Subject{Kind: "Deployment", Namespace: "victim", Name: "private-app"}}},
		{"Status.TestAlerts", administrators, &wherryv1.TestAlertsRequest{}},

		{"Volumes.ExportVolume", administrators, &wherryv1.ExportVolumeRequest{Namespace: "victim", Claim: "private-local"}},
		{"Volumes.ImportVolume", administrators, &wherryv1.ImportVolumeRequest{Namespace: "victim", Claim: "new", Capacity: "32Mi"}},
		{"Volumes.ImportVolume", administrators, &wherryv1.ImportVolumeRequest{Namespace: "victim", Claim: "private-local"}},
		{"Volumes.ListDeletedVolumes", administrators, &wherryv1.ListDeletedVolumesRequest{Namespace: "victim"}},
		{"Volumes.ListVolumes", administrators, &wherryv1.ListVolumesRequest{Namespace: "victim"}},
		{"Volumes.ListVolumes", administrators, &wherryv1.ListVolumesRequest{}},
		{"Volumes.MoveVolume", administrators,
			&wherryv1.MoveVolumeRequest{Namespace: "victim", Claim: "private-local", Node: "n2", RequestId: "1"}},
		{"Volumes.PromoteVolume", administrators,
			&wherryv1.PromoteVolumeRequest{Namespace: "victim", Claim: "private-replicated", Node: "n2", AcceptLoss: true, RequestId: "1"}},
		{"Volumes.PurgeVolumes", administrators, &wherryv1.PurgeVolumesRequest{Namespace: "victim"}},
		{"Volumes.ReplicateVolume", administrators, &wherryv1.ReplicateVolumeRequest{Namespace: "victim", Claim: "private-local"}},
		{"Volumes.ReplicateVolume", administrators,
			&wherryv1.ReplicateVolumeRequest{Namespace: "victim", Claim: "private-replicated", Off: true}},
		{"Volumes.SnapshotVolume", administrators,
			&wherryv1.SnapshotVolumeRequest{Namespace: "victim", Claim: "private-local", Snapshot: "new"}},
	}
}

// testImage returns an image with one empty layer, and a docker-archive of it.
func testImage(t *testing.T) (*wherryv1.ArchivedImage, []byte) {
	layer := make([]byte, 1024)
	config := fmt.Appendf(nil, `{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]}}`,
		sha256.Sum256(layer))
	describe := func(kind string, content []byte) string {
		return fmt.Sprintf(`{"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%x", "size": %d}`,
			kind, sha256.Sum256(content), len(content))
	}
	manifest := fmt.Appendf(nil, `{"schemaVersion": 2, "config": %s, "layers": [%s]}`,
		describe("config.v1+json", config), describe("layer.v1.tar", layer))
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, content := range map[string][]byte{
		"manifest.json": []byte(`[{"Config": "config.json", "RepoTags": ["new:1"], "Layers": ["layer.tar"]}]`),
		"config.json":   config,
		"layer.tar":     layer,
	} {
		if err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}); err != nil {
			t.Fatal(err)
		}
		_, _ = w.Write(content) // Close reports an error
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &wherryv1.ArchivedImage{Name: "new:1", Manifest: manifest, Config: config}, archive.Bytes()
}

func isReadOnly(m protoreflect.MethodDescriptor) bool {
	return m.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// isConnection reports whether a method connects the caller to a process, which cannot be done as a trial.
func isConnection(m protoreflect.MethodDescriptor) bool {
	return slices.Contains([]string{"Pods.Exec", "Pods.PortForward", "Pods.Connect"}, nameOf(m))
}

// validating returns a copy of a request, with validate_only if it has that field.
func validating(request proto.Message) proto.Message {
	m := proto.Clone(request).ProtoReflect()
	if f := m.Descriptor().Fields().ByName("validate_only"); f != nil {
		m.Set(f, protoreflect.ValueOfBool(true))
	}
	return m.Interface()
}

func TestEveryWriteHasValidateOnly(t *testing.T) {
	for _, m := range methodsOf("wherry.v1") {
		has := m.Input().Fields().ByName("validate_only") != nil
		if !isConnection(m) && has == isReadOnly(m) {
			t.Errorf("%s must have either the idempotency_level NO_SIDE_EFFECTS or the field validate_only", nameOf(m))
		}
	}
}

// TestPublicCalls runs the table publicCalls against a controld.
func TestPublicCalls(t *testing.T) {
	b := newCallsBed(t)
	rows := publicCalls(b)
	for _, m := range methodsOf("wherry.v1") {
		t.Run(nameOf(m), func(t *testing.T) {
			own := slices.DeleteFunc(slices.Clone(rows), func(r publicCall) bool { return r.method != nameOf(m) })
			if len(own) == 0 {
				t.Fatal("publicCalls has no row for this method")
			}
			for _, row := range own {
				b.checkAccess(t, m, row)
				if !isConnection(m) {
					b.checkHarmless(t, m, row)
				}
			}
			b.checkBadRequests(t, m, own[0].request)
		})
	}
	t.Run("a leak would show", func(t *testing.T) {
		got, err := wherryv1.NewStatusClient(b.admin.conn).GetStatus(t.Context(), &wherryv1.GetStatusRequest{})
		if err != nil || !strings.Contains(got.String(), "private") {
			t.Errorf("the administrator's status is %v, %v; want problems of the namespace victim", got, err)
		}
	})
	t.Run("internal methods", b.checkInternalMethods)
	t.Run("details", b.checkDetails)
}

// checkAccess makes a call as everyone but the administrator.
func (b *callsBed) checkAccess(t *testing.T, m protoreflect.MethodDescriptor, row publicCall) {
	code := func(allowed bool) codes.Code {
		if allowed {
			return codes.OK
		}
		return codes.PermissionDenied
	}
	secret := []string{topSecret, base64.StdEncoding.EncodeToString([]byte(topSecret))}
	everything := append([]string{"private", "victim"}, secret...)
	for _, tt := range []struct {
		caller caller
		want   codes.Code
		hidden []string
	}{
		{b.anonymous, codes.Unauthenticated, everything},
		{b.node, code(row.allowed.node), everything},
		{b.viewer, code(row.allowed.viewer), secret},
		{b.editor, code(row.allowed.editor), everything},
	} {
		requests := []proto.Message{row.request}
		if !isReadOnly(m) {
			requests = append(requests, validating(row.request))
		}
		for _, request := range requests {
			responses, err := b.callHarmlessly(t, tt.caller, m, request)
			if status.Code(err) != tt.want {
				t.Errorf("%s sent {%.200v}: got %v, want %v", tt.caller.name, request, err, tt.want)
			}
			for _, text := range tt.hidden {
				quotes := strings.Contains(prototext.Format(request), text) // an error may quote the request
				if strings.Contains(fmt.Sprint(responses), text) || !quotes && strings.Contains(fmt.Sprint(err), text) {
					t.Errorf("%s sent {%.200v}, and has learned of %q: %v, %v", tt.caller.name, request, text, responses, err)
				}
			}
		}
	}
}

// checkHarmless checks that a read, or a write with validate_only, succeeds and changes nothing.
func (b *callsBed) checkHarmless(t *testing.T, m protoreflect.MethodDescriptor, row publicCall) {
	_, err := b.callHarmlessly(t, b.admin, m, validating(row.request))
	needsPoint := row.method == "History.RestoreApplication" || row.method == "History.CancelRestore" // there is none
	lacksPoint := needsPoint && slices.Contains([]codes.Code{codes.NotFound, codes.FailedPrecondition}, status.Code(err))
	if err != nil && !lacksPoint {
		t.Errorf("the administrator sent {%.200v}: %v", validating(row.request), err)
	}
}

// checkBadRequests sends no request, an empty request, and a valid request with each of its fields spoiled in turn.
func (b *callsBed) checkBadRequests(t *testing.T, m protoreflect.MethodDescriptor, valid proto.Message) {
	if m.IsStreamingClient() {
		_, err := b.admin.call(t.Context(), m)
		checkError(t, "no message", err, "")
	}
	_, err := b.admin.call(t.Context(), m, validating(dynamicpb.NewMessage(m.Input())))
	checkError(t, "an empty request", err, "")
	request := validating(valid)
	spoil("", request.ProtoReflect(), func(field string, refused bool) {
		_, err := b.admin.call(t.Context(), m, request)
		if !refused {
			field = ""
		}
		checkError(t, fmt.Sprintf("{%.300v}", request), err, field)
	})
}

// spoil gives each field of a message bad values, one at a time, and calls try. refused means that no method takes the value.
func spoil(prefix string, m protoreflect.Message, try func(field string, refused bool)) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		oneof := f.ContainingOneof()
		if inactive := oneof != nil && !oneof.IsSynthetic() && !m.Has(f); inactive || f.IsList() || f.IsMap() {
			continue
		}
		name := prefix + string(f.Name())
		had, old := m.Has(f), m.Get(f)
		set := func(v protoreflect.Value, refused bool) {
			m.Set(f, v)
			try(name, refused)
		}
		switch f.Kind() {
		case protoreflect.StringKind:
			set(protoreflect.ValueOfString("not valid: {/"), false)
			set(protoreflect.ValueOfString(strings.Repeat("X ", 2000)), false)
			if had {
				set(protoreflect.ValueOfString(""), false)
			}
		case protoreflect.BytesKind:
			set(protoreflect.ValueOfBytes([]byte("not valid")), false)
		case protoreflect.Int32Kind:
			set(protoreflect.ValueOfInt32(-1), false)
		case protoreflect.Int64Kind:
			set(protoreflect.ValueOfInt64(-1), false)
		case protoreflect.EnumKind:
			set(protoreflect.ValueOfEnum(99), true)
			set(protoreflect.ValueOfEnum(0), false)
		case protoreflect.MessageKind:
			switch f.Message().FullName() {
			case "google.protobuf.Timestamp":
				set(protoreflect.ValueOfMessage((&timestamppb.Timestamp{Seconds: 1 << 40}).ProtoReflect()), true)
			case "google.protobuf.Duration":
				set(protoreflect.ValueOfMessage((&durationpb.Duration{Seconds: 1 << 40}).ProtoReflect()), true)
				set(protoreflect.ValueOfMessage((&durationpb.Duration{Seconds: -1}).ProtoReflect()), true)
			default:
				spoil(name+".", m.Mutable(f).Message(), try)
			}
		}
		m.Clear(f)
		if had {
			m.Set(f, old)
		}
	}
}

// checkError checks the conventions for errors. If field is not empty, the error must be INVALID_ARGUMENT for that field.
func checkError(t *testing.T, request string, err error, field string) {
	t.Helper()
	var fields, violations []string
	for _, detail := range status.Convert(err).Details() {
		switch d := detail.(type) {
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				fields = append(fields, v.GetField())
			}
		case *errdetails.PreconditionFailure:
			for _, v := range d.GetViolations() {
				violations = append(violations, v.GetType())
			}
		}
	}
	switch code := status.Code(err); {
	case field != "" && !slices.Equal(fields, []string{field}):
		t.Errorf("%s: got %.300v with the fields %q, want INVALID_ARGUMENT for %s", request, err, fields, field)
	case code == codes.Internal, code == codes.Unknown:
		t.Errorf("%s: got %.300v, want a code that says what is wrong", request, err)
	case code == codes.InvalidArgument && len(fields) == 0:
		t.Errorf("%s: got %.300v without a field", request, err)
	case code == codes.FailedPrecondition && len(violations) == 0:
		t.Errorf("%s: got %.300v without a violation", request, err)
	}
}

// checkInternalMethods checks that users cannot call the daemons' services.
func (b *callsBed) checkInternalMethods(t *testing.T) {
	for _, m := range methodsOf("wherry.internal.v1") {
		for _, c := range []caller{b.anonymous, b.viewer, b.editor} {
			want := []codes.Code{codes.Unauthenticated, codes.PermissionDenied}
			switch {
			case m.Parent().Name() == "Node": // only nodes serve it
				want = []codes.Code{codes.Unimplemented}
			case nameOf(m) == "Membership.Join", nameOf(m) == "Membership.CheckJoin": // the token is missing
				want = append(want, codes.InvalidArgument)
			}
			if _, err := b.callHarmlessly(t, c, m, dynamicpb.NewMessage(m.Input())); !slices.Contains(want, status.Code(err)) {
				t.Errorf("%s called %s: got %v, want one of %v", c.name, nameOf(m), err, want)
			}
		}
	}
}

// checkDetails checks that validate_only meets the same obstacles as the call itself.
func (b *callsBed) checkDetails(t *testing.T) {
	methods := wherryv1.File_wherry_v1_cluster_proto.Services().Get(0).Methods()
	view := wherryv1.UserRole_USER_ROLE_VIEW
	for _, tt := range []struct {
		method  protoreflect.Name
		request proto.Message
		code    codes.Code
		detail  string
	}{
		{"RemoveMember", &wherryv1.RemoveMemberRequest{Id: b.d.member.ID}, codes.FailedPrecondition, "LAST_VOTER"},
		{"RemoveMember", &wherryv1.RemoveMemberRequest{Id: "c9-0"}, codes.NotFound, ""},
		{"RemoveNode", &wherryv1.RemoveNodeRequest{Name: "n9"}, codes.NotFound, ""},
		{"TransferLeadership", &wherryv1.TransferLeadershipRequest{}, codes.FailedPrecondition, "NO_OTHER_VOTER"},
		{"TransferLeadership", &wherryv1.TransferLeadershipRequest{Id: b.standby}, codes.FailedPrecondition, "members/" + b.standby},
		{"RotateCA", &wherryv1.RotateCARequest{Finish: true}, codes.FailedPrecondition, "NO_CA_ROTATION"},
		{"AddUser", &wherryv1.AddUserRequest{Name: "viewer", Role: view}, codes.AlreadyExists, ""},
		{"AddUser", &wherryv1.AddUserRequest{Name: "new", Role: view, Namespace: "none"}, codes.NotFound, ""},
	} {
		for _, request := range []proto.Message{validating(tt.request), tt.request} {
			_, err := b.callHarmlessly(t, b.admin, methods.ByName(tt.method), request)
			if s := status.Convert(err); s.Code() != tt.code || !strings.Contains(fmt.Sprint(s.Details()), tt.detail) {
				t.Errorf("%s {%v}: got %v with %v, want %v with %q", tt.method, request, err, s.Details(), tt.code, tt.detail)
			}
		}
	}
}
