package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/fakebackups"
	"github.com/wherry-project/wherry/internal/testkit/fakedisks"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const secret = "key"

// bed has the real API, the nodes n1 and n2, the namespace shop, and a repository on n2.
type bed struct {
	*testing.T
	store     *store.Local
	admin     *apiserver.Direct
	nodes     fakedisks.Nodes
	backups   *fakebackups.Repository
	server    *Server
	user      api.User
	namespace types.UID
	config    backupcatalog.Config
}

func run(t *testing.T, name string, test func(*bed)) {
	t.Run(name, func(t *testing.T) { faketime.Test(t, func(t *testing.T) { test(newBed(t)) }) })
}

func newBed(t *testing.T) *bed {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	b := &bed{T: t, store: store.NewLocal(codec), nodes: fakedisks.Nodes{"n1": {}, "n2": {}}, user: testcluster.Admin}
	server := testcluster.New(t, apiserver.Config{Store: b.store, Codec: codec, Log: slog.New(slog.DiscardHandler)})
	b.admin = server.As(testcluster.Admin)
	b.backups = &fakebackups.Repository{Store: b.store}
	b.server = &Server{
		Store:      b.store,
		Nodes:      b.nodes,
		Repository: b.backups,
		As:         func(u api.User) transfers.Objects { return server.As(u) },
		Identify:   func(context.Context) (api.User, error) { return b.user, nil },
		Authorize: func(u api.User, target api.Target, verb string) error {
			if u.Name == "editor" && target.Namespace == "shop" {
				return nil
			}
			return server.Authorize(u, target, verb)
		},
	}
	for name := range b.nodes {
		b.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	b.namespace = b.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}).GetUID()
	b.config = backupcatalog.Config{ID: "id", Location: restic.Location{Address: "n2:/usb"}}
	put(b, api.Key{Resource: "stamps" + seal.Suffix, Name: "cluster"}, secret)
	put(b, backupcatalog.ConfigKey, b.config)
	time.Sleep(24 * time.Hour)
	return b
}

func put[T any](b *bed, key api.Key, value T) {
	b.Helper()
	b.no(record.Update(b.Context(), b.store, key, value, func(stored *T) { *stored = value }))
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) create(obj api.Object) api.Object {
	b.Helper()
	created, err := b.admin.Create(b.Context(), obj)
	b.no(err)
	return created
}

func ago(hours int) time.Time { return time.Now().Add(-time.Duration(hours) * time.Hour) }

func newClaim(name string) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	return claim
}

// backedUp records the backups of a claim, or of the state if claim is empty.
func (b *bed) backedUp(claim string, namespace types.UID, hoursAgo ...int) {
	series := backupcatalog.Series{Name: job.StateRepository}
	if claim != "" {
		series = backupcatalog.Series{Name: fmt.Sprint(claim, "_", namespace), Claim: newClaim(claim), NamespaceUID: namespace}
	}
	for _, hours := range hoursAgo {
		g := backupcatalog.Generation{ID: fmt.Sprint(claim, hours), Time: ago(hours), Consistent: true}
		g.Due = ago(hours)
		series.Add(g)
	}
	put(b, b.config.Key(series.Name), series)
}

// has puts data of a claim on n1, with a stamp that was signed with key.
func (b *bed) has(form points.Form, volume, claim, key string, hoursAgo int) {
	stamp := claims.Stamp{Namespace: "shop", NamespaceUID: b.namespace, Claim: claim, Volume: volume, Node: "n1"}
	report := points.Report{Form: form, Handle: volume, Stamp: stamp.Sign([]byte(key)), Time: ago(hoursAgo)}
	b.nodes["n1"].Copies = append(b.nodes["n1"].Copies, volumedata.CopyProto(report))
}

func (b *bed) list(namespace string, subject *wherryv1.HistorySubject) (*wherryv1.ListRestorePointsResponse, error) {
	return b.server.ListRestorePoints(b.Context(), &wherryv1.ListRestorePointsRequest{Namespace: namespace, Subject: subject})
}

// lists checks the points of the namespace shop, and the places that are away.
func (b *bed) lists(subject *wherryv1.HistorySubject, want string) {
	b.Helper()
	resp, err := b.list("shop", subject)
	b.no(err)
	var rows []string
	for _, p := range resp.GetPoints() {
		row := fmt.Sprintf("%.0fh", time.Since(p.GetCreateTime().AsTime()).Hours())
		for _, c := range p.GetCopies() {
			row += " " + c.GetClaim()
		}
		if p.GetObjectsTime() != nil {
			row += " objects"
		}
		if p.GetFormerNamespace() {
			row += " former"
		}
		rows = append(rows, row)
	}
	for _, place := range resp.GetUnavailablePlaces() {
		rows = append(rows, "away:"+place.GetNode())
	}
	if got := strings.Join(rows, ", "); got != want {
		b.Errorf("got %q, want %q", got, want)
	}
}

func TestListRestorePoints(t *testing.T) {
	run(t, "backups, the trash and unclaimed data, without a write", func(b *bed) {
		b.backedUp("a", b.namespace, 9)
		b.backedUp("b", b.namespace, 9)
		b.backedUp("", "", 30, 9, 5)
		b.has(points.Trash, "u", "a", secret, 2)
		b.has(points.Volume, "v", "b", secret, 1)
		before := b.store.Mem().Snapshot().Revision()
		b.lists(nil, "1h b, 2h a, 5h objects, 9h a b objects")
		b.lists(&wherryv1.HistorySubject{Kind: claimKind, Name: "a"}, "2h a, 9h a objects")
		b.wantRevision(before)
	})
	run(t, "the present data are no point", func(b *bed) {
		claim := b.create(newClaim("a")).(*corev1.PersistentVolumeClaim)
		b.create(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1"))
		b.has(points.Volume, "v", "a", secret, 1)
		b.lists(nil, "")
	})
	run(t, "a node plants no point", func(b *bed) {
		b.has(points.Trash, "u", "a", "guess", 2)
		b.lists(nil, "")
	})
	run(t, "the points of a node stay while it is away", func(b *bed) {
		b.has(points.Trash, "u", "a", secret, 2)
		b.lists(nil, "2h a")
		b.nodes["n1"].Away = true
		b.nodes["n2"].Away = true
		b.lists(nil, "2h a, away:n1, away:n2, away:")
	})
	run(t, "a node that hangs delays only one call", func(b *bed) {
		b.nodes["n1"].Hangs = true
		began := time.Now()
		b.lists(nil, "away:n1")
		b.lists(nil, "away:n1")
		if took := time.Since(began); took != answerTimeout {
			b.Errorf("two calls took %v, want %v", took, answerTimeout)
		}
		b.nodes["n1"].Hangs = false
		time.Sleep(spareFor)
		b.lists(nil, "")
	})
	run(t, "only administrators see a former namespace", func(b *bed) {
		b.backedUp("a", "former", 9)
		b.backedUp("a", b.namespace, 3)
		b.lists(nil, "3h a, 9h a former")
		b.user = api.User{Name: "editor"}
		b.lists(nil, "3h a")
		if _, err := b.list("default", nil); !errors.Is(err, apierr.ErrForbidden) {
			b.Errorf("another namespace: %v, want a refusal", err)
		}
	})
	run(t, "bad input", func(b *bed) {
		for _, c := range []struct{ namespace, kind, name, want string }{
			{"", claimKind, "a", "namespace"},
			{"shop", "Service", "a", "subject.kind"},
			{"shop", "Deployment", "", "subject.name"},
			{"shop", "Deployment", "gone", "name one of its claims"},
		} {
			_, err := b.list(c.namespace, &wherryv1.HistorySubject{Kind: c.kind, Name: c.name})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				b.Errorf("%+v: got the error %v", c, err)
			}
		}
	})
}
