package problems

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/report"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func TestMain(m *testing.M) {
	time.Local = time.UTC // for the schedule of backups
	os.Exit(m.Run())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func convert[T any](from any, to T) T {
	return must(to, json.Unmarshal(must(json.Marshal(from)), to))
}

func read(name string) (out map[string]any) {
	return *must(&out, yaml.Unmarshal(must(os.ReadFile("testdata/"+name)), &out))
}

// merge applies a merge patch (RFC 7386).
func merge(to, patch any) any {
	target, ok := to.(map[string]any)
	changes, isMap := patch.(map[string]any)
	if !ok || !isMap {
		return patch
	}
	for key, value := range changes {
		if target[key] = merge(target[key], value); value == nil {
			delete(target, key)
		}
	}
	return target
}

var table = sync.OnceValue(kinds.Table)

func put(fields any) store.Change {
	name := convert(fields, &metav1.TypeMeta{}).Kind
	kind := table().Stored()[slices.IndexFunc(table().Stored(), func(k *api.Kind) bool { return k.Kind == name })]
	obj := convert(fields, kind.New())
	obj.SetUID(types.UID(name + "/" + obj.GetName()))
	obj.SetCreationTimestamp(cmp.Or(obj.GetCreationTimestamp(), metav1.NewTime(noon.AddDate(0, 0, -3))))
	if kind.Namespaced {
		obj.SetNamespace(cmp.Or(obj.GetNamespace(), "shop"))
	}
	r := must(kind.Record(obj))
	return store.Change{Op: store.Put, Key: r.Key, Record: r}
}

func keyPair(days int) *corev1.Secret {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	c := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"shop.example.com"},
		NotBefore: noon.AddDate(0, 0, days-90), NotAfter: noon.AddDate(0, 0, days)}
	der := must(x509.CreateCertificate(rand.Reader, c, c, key.Public(), key))
	return &corev1.Secret{TypeMeta: metav1.TypeMeta{Kind: "Secret"}, ObjectMeta: metav1.ObjectMeta{Name: "tls"}, Type: corev1.SecretTypeTLS,
		Data: map[string][]byte{"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
			"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})}}
}

// broken returns the report about the healthy cluster after a patch.
func broken(t *testing.T, patch any) *Report {
	var facts Facts
	var changes []store.Change
	for name, fields := range merge(read("healthy.yaml"), patch).(map[string]any) {
		switch name {
		case "facts":
			convert(fields, &facts)
		case "certificate":
			changes = append(changes, put(keyPair(convert(fields, &struct{ Days int }{}).Days)))
		case "recovery":
			changes = append(changes, must(record.Put(backupcatalog.RecoveryKey, fields, store.Cond{})))
		case "series":
			c, s := backupcatalog.Config{ID: "id", Since: noon.AddDate(0, 0, -3)}, convert(fields, &struct {
				State,
				Claim backupcatalog.Series
			}{})
			s.State.Name, s.Claim.Name, s.Claim.VolumeUID = job.StateRepository, "data", "PersistentVolume/v"
			for key, value := range map[api.Key]any{backupcatalog.ConfigKey: c, c.Key(s.State.Name): s.State, c.Key("data"): s.Claim} {
				changes = append(changes, must(record.Put(key, value, store.Cond{})))
			}
		default:
			changes = append(changes, put(fields))
		}
	}
	st := store.NewLocal(api.NewCodec(catalog.New(table()), 1<<20))
	must(st.Commit(t.Context(), store.Command{Changes: changes}))
	return Find(must(st.Snapshot(t.Context(), store.At{})), facts, noon)
}

// TestProblems compares the wording with testdata/problems.txt, which it rewrites if $WHERRY_UPDATE is set.
func TestProblems(t *testing.T) {
	cases, all := read("cases.yaml"), ""
	want, _ := os.ReadFile("testdata/problems.txt")
	manual := string(must(os.ReadFile("../../../docs/status.md")))
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		list := slices.DeleteFunc(broken(t, cases[name]).Problems(Everything, ""), Problem.GetSilenced)
		if len(list) > 1 || (len(list) == 0) != strings.HasPrefix(name, "fine") {
			t.Errorf("%s has %d problems: %v", name, len(list), list)
		}
		for _, p := range list {
			text := fmt.Sprintf("# %s\n%s %s: %s\n%s\nAffects: %s\n%s:\n  %s\n\n", name, p.Severity, report.Name(p.Object), p.Reason,
				report.Sentence(p.Cause), cmp.Or(report.Affected(p.Problem), "-"), p.Advice, p.Remedy)
			if all += text; os.Getenv("WHERRY_UPDATE") == "" && !bytes.Contains(want, []byte(text)) || p.Remedy == "" ||
				p.Root.Since.IsZero() {
				t.Errorf("unexpected:\n%s", text)
			}
			if !strings.Contains(manual, "`"+p.Reason+"`") {
				t.Errorf("docs/status.md lacks %s", p.Reason)
			}
		}
	}
	if os.Getenv("WHERRY_UPDATE") != "" {
		must(0, os.WriteFile("testdata/problems.txt", []byte(all), 0o644))
	}
}

func inShop(key api.Key) bool { return key.Namespace == "shop" }

func TestExplain(t *testing.T) {
	const chain = "ingress shop/web, service shop/web, deployment shop/web, pod shop/web-1-a, claim shop/data, node"
	r := broken(t, read("cases.yaml")["node lost"])
	for want, may := range map[string]MayRead{chain + " n1": Everything, chain: inShop} {
		var names []string
		for _, step := range r.Explain(may, keyOf(view.Ingresses, "shop", "web"))[0].GetSteps() {
			names = append(names, report.Name(step.GetObject()))
		}
		if got := strings.Join(names, ", "); got != want || len(r.Problems(may, "")) != 1 {
			t.Errorf("%s, want %s; problems: %v", got, want, r.Problems(may, ""))
		}
	}
}

func TestRights(t *testing.T) {
	for name, patch := range read("cases.yaml") {
		r := broken(t, patch)
		for secret, may := range map[string]MayRead{
			`\b[nc][123]\b|gpu|LOG`:       inShop,
			`web-1-a|exit code|not found`: func(key api.Key) bool { return key.Resource == deployments },
			`shop|\b[nc][123]\b`:          func(key api.Key) bool { return key.Namespace == "other" },
		} {
			shown := fmt.Sprint(r.Problems(may, ""), r.Explain(may, keyOf(deployments, "shop", "web")))
			if word := regexp.MustCompile(secret).FindString(shown); word != "" {
				t.Errorf("%s reveals %q: %s", name, word, shown)
			}
		}
	}
}

// FuzzFind combines three faults. Every problem needs a remedy, and every finding a chain to its root cause.
func FuzzFind(f *testing.F) {
	f.Add(uint8(1), uint8(30), uint8(60))
	cases := read("cases.yaml")
	names := slices.Sorted(maps.Keys(cases))
	f.Fuzz(func(t *testing.T, a, b, c uint8) {
		patch := map[string]any{}
		for _, n := range []uint8{a, b, c} {
			maps.Copy(patch, cases[names[int(n)%len(names)]].(map[string]any))
		}
		r := broken(t, patch)
		for _, p := range slices.Concat(r.Problems(Everything, ""), r.Problems(inShop, "shop")) {
			if p.Remedy == "" {
				t.Errorf("no remedy: %v", p)
			}
		}
		for _, one := range r.Findings {
			if len(r.Explain(Everything, one.Key)) == 0 {
				t.Errorf("no chain for %v", one.Key)
			}
		}
	})
}
