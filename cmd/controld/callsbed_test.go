package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// victim has the objects that the callers must not reach. All their names contain "private", and the Secret has topSecret.
const (
	victim = `
{apiVersion: v1, kind: Namespace, metadata: {name: victim}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: other}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: private-account}}
---
{apiVersion: v1, kind: Secret, metadata: {name: private-secret}, stringData: {password: ` + topSecret + `}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: private-map}}
---
{apiVersion: v1, kind: Service, metadata: {name: private-service}, spec: {ports: [{port: 80}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: private-claim}
spec: {storageClassName: private-class, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: private-pod}
spec: {nodeName: n2, serviceAccountName: private-account, containers: [{name: main, image: "private.test/app:1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: private-app}
spec:
  replicas: 0
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: main, image: "private.test/app:1"}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: private-ingress}
spec:
  tls: [{hosts: [private.test], secretName: private-secret}]
  rules:
  - host: private.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: private-missing, port: {number: 80}}}}]}
`
	topSecret = "topsecret"
)

// caller is a client with its credentials.
type caller struct {
	name  string
	conn  *grpc.ClientConn
	token string
}

// call sends the requests and returns all responses. It works for every kind of method.
func (c caller) call(ctx context.Context, m protoreflect.MethodDescriptor, requests ...proto.Message) ([]proto.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if c.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.token)
	}
	method := fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return nil, err
	}
	for _, r := range requests {
		_ = stream.SendMsg(r) // RecvMsg returns the reason
	}
	if err := stream.CloseSend(); err != nil {
		return nil, err
	}
	var responses []proto.Message
	for {
		response := dynamicpb.NewMessage(m.Output())
		if err := stream.RecvMsg(response); errors.Is(err, io.EOF) {
			return responses, nil
		} else if err != nil {
			return responses, err
		}
		responses = append(responses, response)
	}
}

// methodsOf returns the methods of all services in a package.
func methodsOf(pkg protoreflect.FullName) []protoreflect.MethodDescriptor {
	var all []protoreflect.MethodDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage(pkg, func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			methods := f.Services().Get(i).Methods()
			for j := range methods.Len() {
				all = append(all, methods.Get(j))
			}
		}
		return true
	})
	slices.SortFunc(all, func(a, b protoreflect.MethodDescriptor) int { return strings.Compare(nameOf(a), nameOf(b)) })
	return all
}

func nameOf(m protoreflect.MethodDescriptor) string {
	return fmt.Sprintf("%s.%s", m.Parent().Name(), m.Name())
}

// callsBed is a cluster of a voter, a standby and two simulated nodes. Its controllers have stopped, so only calls change it.
type callsBed struct {
	t *testing.T
	d *controld

	admin, anonymous, node, viewer, editor caller
	// standby is the standby's ID, and joinToken the ID of a join token.
	standby, joinToken string
	// backups is an empty directory.
	backups string

	mu          sync.Mutex
	nodeActions []string // the calls to nodes that change something
}

func newCallsBed(t *testing.T) *callsBed {
	b := &callsBed{t: t, backups: t.TempDir()}
	h := newHost(t, "c1")
	controllers := stoppable{name: "controllers", stop: make(chan struct{}), stopped: make(chan struct{})}
	b.d = h.runInProcess(func(*memberconfig.Config) {}, controllers.wrap)
	config, core := admin(t, h, h)
	adminTLS, err := rest.TLSConfigFor(config)
	b.check(err)
	b.admin = b.connect("the administrator", h, adminTLS)
	b.anonymous = b.connect("a caller without credentials", h, &tls.Config{InsecureSkipVerify: true})
	b.node = b.joinNode(h, "n1")
	b.joinNode(h, "n2")
	b.joinStandby(h)

	apply := wherryv1.File_wherry_v1_resources_proto.Services().Get(0).Methods().ByName("Apply")
	_, err = b.admin.call(t.Context(), apply, &wherryv1.ApplyRequest{Manifest: victim, Namespace: "victim"})
	b.check(err)
	b.viewer = b.addUser("viewer", wherryv1.UserRole_USER_ROLE_VIEW, "")
	b.editor = b.addUser("editor", wherryv1.UserRole_USER_ROLE_EDIT, "other")
	testkit.Eventually(t, patience, func() error { // until the ClusterRoles are aggregated
		return errors.Join(
			b.d.api.Authorize(api.User{Name: "viewer"}, api.Target{Resource: "pods", Namespace: "victim"}, "list"),
			b.d.api.Authorize(api.User{Name: "editor"}, api.Target{Resource: "secrets", Namespace: "other"}, "create"))
	})
	close(controllers.stop)
	<-controllers.stopped

	pod, err := core.Pods("victim").Get(t.Context(), "private-pod", metav1.GetOptions{})
	b.check(err)
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "main", Image: "private.test/app:1", RestartCount: 9,
		State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
	}}
	_, err = core.Pods("victim").UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
	b.check(err)
	b.addVolumes()
	b.check(record.Update(t.Context(), b.d.raft, backupcatalog.ConfigKey, backupcatalog.Config{}, func(c *backupcatalog.Config) {
		c.Location = restic.Location{Address: b.backups}
		c.Passphrase = topSecret
	}))
	return b
}

// addVolumes gives the nodes room for volumes, and the namespace victim the bound claims private-local on n1, and
// private-replicated on n1 and n2.
func (b *callsBed) addVolumes() {
	ctx := b.t.Context()
	objects := b.d.api.As(api.User{Name: admission.ReplicaCalls, Groups: []string{pki.MastersGroup}})
	for _, name := range []string{"n1", "n2"} {
		testkit.Eventually(b.t, patience, func() error { // the node's session may write too
			found, err := objects.Get(ctx, api.Target{Version: "v1", Resource: "nodes", Name: name})
			if err != nil {
				return err
			}
			node := found.DeepCopyObject().(*corev1.Node)
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, claims.LocalCapacity, "1073741824")
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, claims.ReplicaSupport, claims.ReplicasSupported)
			node.Spec.Taints = nil
			if found, err = objects.Update(ctx, node); err != nil {
				return err
			}
			node = found.DeepCopyObject().(*corev1.Node)
			node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
			_, err = objects.UpdateStatus(ctx, node)
			return err
		})
	}
	for _, name := range []string{"private-local", "private-replicated"} {
		created, err := objects.Create(ctx, &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "victim", Name: name},
			Spec: corev1.PersistentVolumeClaimSpec{
				VolumeName:  name,
				AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				Resources: corev1.VolumeResourceRequirements{
					Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")},
				},
			},
		})
		b.check(err)
		pv := claims.LocalVolume(name, created.(*corev1.PersistentVolumeClaim), &storagev1.StorageClass{}, "n1")
		if name == "private-replicated" {
			r := claims.NewReplication("n1", "n2", 1)
			r.Reports = map[string]claims.Report{"n2": {Complete: true}}
			pv = claims.WithReplication(pv, r)
		}
		_, err = objects.Create(ctx, pv)
		b.check(err)
	}
}

func (b *callsBed) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// connect returns a caller that sees gRPC's own errors.
func (b *callsBed) connect(name string, h *host, c *tls.Config) caller {
	conn, err := grpc.NewClient(h.at(), grpc.WithTransportCredentials(credentials.NewTLS(c)))
	b.check(err)
	b.t.Cleanup(func() { conn.Close() })
	return caller{name: name, conn: conn}
}

func (b *callsBed) addUser(name string, role wherryv1.UserRole, namespace string) caller {
	request := &wherryv1.AddUserRequest{Name: name, Role: role, Namespace: namespace}
	user, err := wherryv1.NewClusterClient(b.admin.conn).AddUser(b.t.Context(), request)
	b.check(err)
	return caller{name: name, conn: b.anonymous.conn, token: user.GetToken()}
}

func (b *callsBed) joinStandby(voter *host) {
	client := wherryv1.NewClusterClient(b.admin.conn)
	standby := newHost(b.t, "c2")
	token := tokenFile(b.t, client, wherryv1.Role_ROLE_CONTROL)
	if out, err := standby.do("join", voter.at(), "--standby", "--token-file", token); err != nil {
		b.t.Fatalf("join: %v\n%s", err, out)
	}
	standby.start()
	testkit.Eventually(b.t, patience, func() error {
		for _, m := range b.d.raft.Members() {
			if !m.Voter {
				b.standby = m.ID
				return nil
			}
		}
		return errors.New("the standby has not entered")
	})
}

// joinNode joins a node, and keeps its session open until the test ends.
func (b *callsBed) joinNode(h *host, name string) caller {
	ctx := b.t.Context()
	created, err := wherryv1.NewClusterClient(b.admin.conn).CreateToken(ctx, &wherryv1.CreateTokenRequest{Role: wherryv1.Role_ROLE_NODE})
	b.check(err)
	token, err := pki.ParseToken(created.GetToken())
	b.check(err)
	b.joinToken = token.ID
	key, err := pki.NewKey()
	b.check(err)
	csr, err := pki.NewCSR(key, name, nil, nil)
	b.check(err)
	joined, err := internalv1.NewMembershipClient(b.anonymous.conn).Join(ctx, &internalv1.JoinRequest{
		Token: token.Presented(), Role: wherryv1.Role_ROLE_NODE, Name: name, Level: uint32(level.Newest), Csr: csr,
	})
	b.check(err)
	certificate := tls.Certificate{Certificate: [][]byte{joined.GetCertificate()}, PrivateKey: key}
	node := b.connect("node "+name, h, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{certificate}})
	b.openSession(internalv1.NewNodesClient(node.conn), name)
	return node
}

func (b *callsBed) openSession(member internalv1.NodesClient, name string) {
	ctx := b.t.Context()
	registration, err := (&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}).Marshal()
	b.check(err)
	session, err := member.Session(ctx)
	b.check(err)
	b.check(session.Send(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Hello{Hello: &internalv1.Hello{
		Format: dispatch.Format, Node: name, BootId: "boot", Level: uint32(level.Newest),
		Registration: &anypb.Any{TypeUrl: "type.googleapis.com/k8s.io.api.core.v1.Node", Value: registration},
	}}}))
	_, err = session.Recv() // the welcome
	b.check(err)
	var group sync.WaitGroup
	b.t.Cleanup(group.Wait)
	group.Go(func() {
		for n := uint64(1); ctx.Err() == nil; n++ {
			heartbeat := &internalv1.SessionRequest_Heartbeat{Heartbeat: &internalv1.Heartbeat{Sequence: n, Time: time.Now().Unix()}}
			_ = session.Send(&internalv1.SessionRequest{Message: heartbeat}) // without a session, the calls to the node fail
			wake.Sleep(ctx, time.Second)
		}
	})
	group.Go(func() {
		for r, err := session.Recv(); err == nil; r, err = session.Recv() {
			if r.GetOpenTunnel() != nil {
				group.Go(func() { b.serveTunnel(ctx, member) })
			}
		}
	})
}

func (b *callsBed) serveTunnel(ctx context.Context, member internalv1.NodesClient) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := member.Tunnel(ctx)
	if err != nil {
		return // the test has ended
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(b.serveNode), grpc.WaitForHandlers(true))
	context.AfterFunc(ctx, server.Stop)
	send := func(b []byte) error { return stream.Send(&internalv1.TunnelRequest{Data: b}) }
	_ = server.Serve(bytestream.Listener(bytestream.NewConn("member", bytestream.Payloads(stream.Recv), send, cancel)))
}

// serveNode answers every method of Node, and notes a call unless it is known to change nothing.
func (b *callsBed) serveNode(_ any, stream grpc.ServerStream) error {
	full, _ := grpc.MethodFromServerStream(stream)
	name := path.Base(full)
	method := internalv1.File_wherry_internal_v1_node_proto.Services().ByName("Node").Methods().ByName(protoreflect.Name(name))
	request := dynamicpb.NewMessage(method.Input())
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	reads := []string{
		"ListCopies",
		"ListImages", "MissingLayers", "ExportImage", "Logs", "ListEndedPods", "EndedLogs", "Diagnose", "Usage", "History",
		"ListDeletedVolumes", "ExportFiles",
	}
	flag := method.Input().Fields().ByName("validate_only")
	if validates := flag != nil && request.Get(flag).Bool(); !validates && !slices.Contains(reads, name) {
		b.mu.Lock()
		b.nodeActions = append(b.nodeActions, name)
		b.mu.Unlock()
	}
	switch name {
	case "ListImages":
		return stream.SendMsg(&internalv1.NodeListImagesResponse{Images: []*wherryv1.NodeImage{{Tags: []string{"private.test/app:1"}}}})
	case "MissingLayers":
		return stream.SendMsg(&internalv1.MissingLayersResponse{Architecture: "amd64"})
	case "RemoveImage":
		return stream.SendMsg(&internalv1.NodeRemoveImageResponse{Found: true})
	case "ReadVolume":
		return stream.SendMsg(&internalv1.ReadVolumeResponse{})
	case "ExportFiles":
		return stream.SendMsg(&internalv1.ExportFilesResponse{Data: []byte(topSecret)})
	case "Diagnose":
		return stream.SendMsg(&internalv1.NodeDiagnoseResponse{Response: &wherryv1.DiagnoseDaemonResponse{}})
	}
	if method.IsStreamingServer() {
		return nil
	}
	return stream.SendMsg(dynamicpb.NewMessage(method.Output()))
}

// state describes all that a call could change: each record's revision, Raft's members, the backups, and the nodes.
func (b *callsBed) state(t *testing.T) []string {
	snap, err := b.d.raft.Snapshot(t.Context(), store.At{Level: store.Linearizable})
	files, dirErr := os.ReadDir(b.backups)
	if err := errors.Join(err, dirErr); err != nil {
		t.Fatal(err)
	}
	var lines []string
	for resource := range snap.Raw().Resources() {
		if resource == "events" { // a member reports a slow disk
			continue
		}
		for r := range snap.Raw().Scan(resource, "", api.Key{}) {
			lines = append(lines, fmt.Sprint(r.Key, " at ", r.Revision))
		}
	}
	for _, m := range b.d.raft.Members() {
		lines = append(lines, fmt.Sprintf("member %s, voter: %t", m.ID, m.Voter))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return append(lines, fmt.Sprint("backups: ", files), fmt.Sprint("calls to nodes: ", b.nodeActions))
}

// callHarmlessly makes a call that must change nothing.
func (b *callsBed) callHarmlessly(
	t *testing.T, c caller, m protoreflect.MethodDescriptor, requests ...proto.Message,
) ([]proto.Message, error) {
	t.Helper()
	before := b.state(t)
	responses, err := c.call(t.Context(), m, requests...)
	if diff := cmp.Diff(before, b.state(t)); diff != "" {
		t.Errorf("%s by %s has changed the cluster:\n%s", nameOf(m), c.name, diff)
	}
	return responses, err
}

// stoppable ends one part of a daemon early, without the daemon noticing.
type stoppable struct {
	name          string
	stop, stopped chan struct{}
}

func (s stoppable) wrap(p daemon.Part) daemon.Part {
	if p.Name != s.name {
		return p
	}
	run := p.Run
	p.Run = func(ctx context.Context, ready func()) error {
		running, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			select {
			case <-s.stop:
				cancel()
			case <-running.Done():
			}
		}()
		err := run(running, ready)
		close(s.stopped)
		if err == nil {
			<-ctx.Done()
		}
		return err
	}
	return p
}
