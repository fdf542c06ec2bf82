package problems

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"math/big"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/store"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func TestMain(m *testing.M) {
	time.Local = time.UTC // for the schedule of backups
	os.Exit(m.Run())
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// decodeAs converts the result of parsing YAML to a type.
func decodeAs[T any](fields any) T {
	var value T
	check(json.Unmarshal(must(json.Marshal(fields)), &value))
	return value
}

// patch is a merge patch (RFC 7386) for testdata/healthy.yaml.
type patch = map[string]any

func readYAML[T any](name string) T {
	var value T
	check(yaml.Unmarshal(must(os.ReadFile("testdata/"+name)), &value))
	return value
}

var (
	healthy     = sync.OnceValue(func() patch { return readYAML[patch]("healthy.yaml") })
	cases       = sync.OnceValue(func() map[string]patch { return readYAML[map[string]patch]("cases.yaml") })
	kindTable   = sync.OnceValue(kinds.Table)
	kindCatalog = sync.OnceValue(func() api.Catalog { return catalog.New(kindTable()) })
)

// merged returns the result of a merge patch. It changes neither argument.
func merged(original, changes any) any {
	target, targetIsMap := original.(patch)
	fields, patchIsMap := changes.(patch)
	if !targetIsMap || !patchIsMap {
		return changes
	}
	target = maps.Clone(target)
	for key, value := range fields {
		if value == nil {
			delete(target, key)
		} else {
			target[key] = merged(target[key], value)
		}
	}
	return target
}

// broken returns the report about the healthy cluster after some patches.
func broken(t *testing.T, patches ...patch) *Report {
	snap, observed := brokenCluster(t, patches...)
	return Find(snap, observed, noon)
}

func brokenCluster(t *testing.T, patches ...patch) (*store.Snapshot, Observations) {
	cluster := healthy()
	for _, p := range patches {
		cluster = merged(cluster, p).(patch)
	}
	var changes []store.Change
	for name, fields := range cluster {
		changes = append(changes, changesOf(name, fields)...)
	}
	st := store.NewLocal(api.NewCodec(kindCatalog(), 1<<20))
	must(st.Commit(t.Context(), store.Command{Changes: changes}))
	return must(st.Snapshot(t.Context(), store.At{})), observedIn(cluster)
}

func observedIn(cluster patch) Observations {
	observed := decodeAs[Observations](cluster["observed"])
	observed.Routes = routefeed.New(nil, slog.New(slog.DiscardHandler)).Compiled
	return observed
}

// changesOf stores one entry of healthy.yaml. All but a few names stand for objects.
func changesOf(name string, fields any) []store.Change {
	switch name {
	case "observed":
		return nil
	case "certificate":
		c := decodeAs[struct {
			Days  int
			Names []string
		}](fields)
		return []store.Change{putObject(keyPair(c.Days, c.Names...))}
	case "recovery":
		return []store.Change{putRecord(backupcatalog.RecoveryKey, fields)}
	case "restore":
		return []store.Change{putRecord(api.Key{Resource: restorerecord.Resource, Name: "shop"}, []any{fields})}
	case "restores":
		return []store.Change{putRecord(api.Key{Resource: restorerecord.Resource, Name: "shop"}, fields.(patch)["all"])}
	case "directory":
		series := decodeAs[backupcatalog.Series](fields)
		return []store.Change{putRecord(backupcatalog.Config{ID: "id"}.Key(series.Name), series)}
	case "series":
		return putBackups(fields)
	default:
		return []store.Change{putObject(fields)}
	}
}

func putObject(fields any) store.Change {
	kindName := decodeAs[metav1.TypeMeta](fields).Kind
	stored := kindTable().Stored()
	kind := stored[slices.IndexFunc(stored, func(k *api.Kind) bool { return k.Kind == kindName })]
	obj := kind.New()
	check(json.Unmarshal(must(json.Marshal(fields)), obj))
	obj.SetUID(types.UID(kindName + "/" + obj.GetName()))
	if created := obj.GetCreationTimestamp(); created.IsZero() {
		obj.SetCreationTimestamp(metav1.NewTime(noon.AddDate(0, 0, -3)))
	}
	if kind.Namespaced && obj.GetNamespace() == "" {
		obj.SetNamespace("shop")
	}
	r := must(kind.Record(obj))
	return store.Change{Op: store.Put, Key: r.Key, Record: r}
}

func putRecord(key api.Key, value any) store.Change {
	return must(record.Put(key, value, store.Cond{}))
}

// putBackups sets up backups, with one series for the cluster's state and one for the claim.
func putBackups(fields any) []store.Change {
	series := decodeAs[struct {
		State, Claim backupcatalog.Series
		Location     string
	}](fields)
	series.State.Name = job.StateRepository
	series.Claim.Name = "data"
	series.Claim.VolumeUID = "PersistentVolume/v"
	config := backupcatalog.Config{ID: "id", Since: noon.AddDate(0, 0, -3)}
	config.Location.Address = series.Location
	return []store.Change{
		putRecord(backupcatalog.ConfigKey, config),
		putRecord(config.Key(series.State.Name), series.State),
		putRecord(config.Key(series.Claim.Name), series.Claim),
	}
}

// keyPair returns the Secret of a certificate that is valid for 90 days, and expires some days after noon.
func keyPair(days int, moreNames ...string) *corev1.Secret {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     append([]string{"shop.example.com"}, moreNames...),
		NotBefore:    noon.AddDate(0, 0, days-90),
		NotAfter:     noon.AddDate(0, 0, days),
	}
	certificateDER := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	keyDER := must(x509.MarshalPKCS8PrivateKey(key))
	return &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Name: "tls"},
		Type:       corev1.SecretTypeTLS,
		Data: map[string][]byte{
			corev1.TLSCertKey:       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificateDER}),
			corev1.TLSPrivateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
		},
	}
}

// golden is a file in testdata with a paragraph for each case, which begins with "# NAME".
type golden struct {
	path       string
	paragraphs map[string]string
}

// openGolden reads a file. If $WHERRY_UPDATE is set, the file is rewritten at the end of the test.
func openGolden(t *testing.T, name string) *golden {
	g := &golden{path: "testdata/" + name, paragraphs: map[string]string{}}
	for paragraph := range strings.SplitSeq(string(must(os.ReadFile(g.path))), "\n\n") {
		if heading, text, ok := strings.Cut(paragraph, "\n"); ok {
			g.paragraphs[strings.TrimPrefix(heading, "# ")] = text
		}
	}
	if os.Getenv("WHERRY_UPDATE") != "" {
		t.Cleanup(g.write)
	}
	return g
}

func (g *golden) compare(t *testing.T, name, got string) {
	t.Helper()
	if os.Getenv("WHERRY_UPDATE") != "" {
		g.paragraphs[name] = got
	}
	if diff := cmp.Diff(g.paragraphs[name], got); diff != "" {
		t.Errorf("%s, case %q (-want +got):\n%s", g.path, name, diff)
	}
}

func (g *golden) write() {
	var file bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(g.paragraphs)) {
		if g.paragraphs[name] != "" {
			fmt.Fprintf(&file, "# %s\n%s\n\n", name, g.paragraphs[name])
		}
	}
	check(os.WriteFile(g.path, file.Bytes(), 0o644))
}
