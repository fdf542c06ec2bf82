package translate

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// after returns the options that an `up` of r leaves.
func after(r *Result) Options {
	opts := withImage()
	opts.Choices = r.Choices
	for _, c := range r.Claims {
		opts.Claims = append(opts.Claims, *c.Object)
	}
	return opts
}

func TestPlacesOfBindMounts(t *testing.T) {
	type step struct {
		// where is "node", "laptop", or either with the source for --copy.
		where, volumes, want string
	}
	for name, steps := range map[string][]step{
		"on the node, data stay in place": {
			{"node", "./data:/1, ./file:/2, /srv:/3", "node:0/data node:0/file node:/srv"},
			{"laptop", "./data:/1, ./file:/2, /srv:/3, ./data/sub:/4", "node:0/data node:0/file node:/srv node:0/data/sub"},
			{"laptop data", "./data:/1", "refused"},
		},
		"from elsewhere, data are sent": {
			{"laptop", "./data:/1, ./data/sub:/2, ./file:/3, ./conf:/4:ro, ./large:/5:ro, ./missing:/6, /srv:/7",
				"claim:data<data claim:data/sub<data secret: secret: claim:large/large<large claim:missing node:/srv"},
			{"node", "./data/sub:/2, ./file:/3", "claim:data/sub secret:"},
			{"laptop file", "./file:/3", "claim:file/file<file"},
		},
		"a directory that one mount writes": {{"laptop", "./conf:/1:ro, ./conf:/2", "claim:conf<conf claim:conf<conf"}},
		"--copy": {
			{"node", "./data:/1, ./data/sub:/2, ./conf:/3", "node:0/data node:0/data/sub node:0/conf"},
			{"node data", "./data:/1, ./data/sub:/2, ./conf:/3", "claim:data<data claim:data/sub<data node:1/conf"},
			{"node", "./data:/1", "claim:data<data"},
			{"node typo", "./data:/1", "refused"},
		},
		"a new parent does not take a claim's place": {
			{"laptop", "./data/sub:/1", "claim:data-sub<sub"},
			{"laptop", "./data/sub:/1, ./data:/2", "claim:data-sub<sub claim:data<data"},
		},
		"an older claim does not take a directory's place": {
			{"node", "./data/sub:/1", "node:0/data/sub"},
			{"laptop", "./data:/1", "claim:data<data"},
			{"node data/sub", "./data/sub:/1", "claim:data-sub<sub"},
		},
	} {
		opts := withImage()
		var dirs []string
		for i, s := range steps {
			p := load(t, "services: {a: {image: i, volumes: ["+s.volumes+"]}}",
				"data/sub/a", "a", "file", "f", "conf/a", "a", "large", strings.Repeat("x", 1<<20+1))
			dirs = append(dirs, p.WorkingDir, string(rune('0'+i)))
			where, source, copied := strings.Cut(s.where, " ")
			opts.Local = where == "node"
			if copied {
				opts.Copy = []string{filepath.Join(p.WorkingDir, source)}
			}
			r := Project(p, opts)
			got := strings.NewReplacer(dirs...).Replace(places(r))
			if got != s.want {
				t.Errorf("%s, step %d: got %q, want %q (%v)", name, i, got, s.want, r.Refusals)
			}
			opts = after(r)
		}
	}
}

// places describes each mount as PLACE:PATH, followed by "<" and the name of what fills its claim.
func places(r *Result) string {
	if len(r.Refusals) > 0 {
		return "refused"
	}
	var out []string
	for _, m := range r.Mounts {
		text := string(m.Place) + ":" + path.Join(m.HostPath, m.Claim, m.SubPath)
		for _, c := range r.Claims {
			if c.Object.Name == m.Claim && c.From != "" {
				text += "<" + filepath.Base(c.From)
			}
		}
		out = append(out, text)
	}
	return strings.Join(out, " ")
}

func TestNewMountWithinOldClaimWarns(t *testing.T) {
	const file = "services: {a: {image: i, volumes: ['./data:/a', %s]}}"
	opts := after(Project(load(t, fmt.Sprintf(file, ""), "data/a", "a"), withImage()))
	for mount, want := range map[string]string{"": "", "'./data/new:/b'": "a.volumes"} {
		if r := Project(load(t, fmt.Sprintf(file, mount), "data/new", "n"), opts); keysOf(r.Warnings) != want {
			t.Errorf("with %q: got the warnings %q, want %q", mount, r.Warnings, want)
		}
	}
}

func TestFilesThatComeAndGo(t *testing.T) {
	const file = "services: {a: {image: i, volumes: ['./a:/a', './b:/b:ro']}}"
	missing := Project(load(t, file), withImage())
	present := Project(load(t, file, "a", "a", "b", "b"), after(missing))
	gone := Project(load(t, file, "a", "a"), after(present))
	if got, want := places(missing)+", "+places(present)+", "+places(gone), "claim:a secret:, secret: secret:, refused"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestClaimStaysWithItsVolume(t *testing.T) {
	first := Project(load(t, "services: {a: {image: i, volumes: ['my_data:/1']}}\nvolumes: {my_data: }"), withImage())
	second := Project(load(t, `
services: {a: {image: i, volumes: ['renamed:/1', 'my-data:/2', './my.data:/3']}}
volumes: {renamed: {name: p_my_data}, my-data: }`), after(first))
	if m := second.Mounts; m[0].Claim != first.Mounts[0].Claim || len(second.Claims) != 3 {
		t.Errorf("the mounts were %+v, and are %+v", first.Mounts, m)
	}
}

func TestSizes(t *testing.T) {
	opts := withImage()
	opts.Sizes = map[string]resource.Quantity{"a_a": resource.MustParse("1Gi"), "typo": {}}
	r := Project(load(t, "services: {a: {image: i, volumes: ['a_a:/a', 'bb:/b', 'cc:/c']}}\nvolumes: {a_a: , bb: , cc: }"), opts)
	for i, c := range []struct {
		upload int64
		want   string
	}{{3 << 30, "1Gi"}, {3<<30 + 1, "7Gi"}, {1, "5Gi"}} {
		r.Claims[i].Fit(c.upload)
		if got := r.Claims[i].Object.Spec.Resources.Requests.Storage().String(); got != c.want {
			t.Errorf("claim %d has %s, want %s", i, got, c.want)
		}
	}
	if got := keysOf(r.Warnings); got != ".--size" {
		t.Errorf("got the warnings %q, want one of --size", r.Warnings)
	}
}

func TestExternalClaimOfAnotherClassIsNotFilled(t *testing.T) {
	opts := withImage()
	opts.Claims = make([]corev1.PersistentVolumeClaim, 1)
	opts.Claims[0].Name, opts.Claims[0].Spec.StorageClassName = "nas", new("nfs")
	r := Project(load(t, "services: {a: {image: i, volumes: ['nas:/a']}}\nvolumes: {nas: {external: true}}"), opts)
	if text := manifests(t, r); !r.Claims[0].External || strings.Contains(text, "copy-image-files") ||
		strings.Contains(text, "kind: PersistentVolumeClaim") {
		t.Errorf("the claim is created or filled:\n%s", text)
	}
}

func TestLinksAreShown(t *testing.T) {
	outside := t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "docker.sock"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const file = "services: {a: {image: i, volumes: ['./link:/a']}, b: {image: i, volumes: ['./socket:/a']}}"
	dir := load(t, file).WorkingDir
	for name, target := range map[string]string{"link": outside, "socket": filepath.Join(outside, "docker.sock")} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	p := loadDir(t, dir)
	opts := withImage()
	if r := Project(p, opts); keysOf(r.Warnings) != "a.volumes" || keysOf(r.Refusals) != "b.volumes" {
		t.Errorf("got the warnings %q and the refusals %q, want one of each", r.Warnings, r.Refusals)
	}
	opts.WithoutDockerSocket = true
	if r := Project(p, opts); len(r.Refusals) > 0 || len(template(r.Workloads[1]).Spec.Volumes) > 0 {
		t.Errorf("without the socket: got the refusals %q and the mounts %v", r.Refusals, r.Mounts)
	}
}

func TestVolumeOfAnImageStartsSmall(t *testing.T) {
	opts := withImage()
	opts.Images = map[string]Image{"i": {Volumes: []string{"/cache", "/data"}}}
	var got []string
	for _, c := range Project(load(t, "services: {a: {image: i, volumes: [/data]}}"), opts).Claims {
		got = append(got, c.Object.Name+" "+c.Object.Spec.Resources.Requests.Storage().String())
	}
	slices.Sort(got)
	if want := []string{"a-cache 1Gi", "a-data 5Gi"}; !slices.Equal(got, want) {
		t.Errorf("got the claims %q, want %q", got, want)
	}
}
