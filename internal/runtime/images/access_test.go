package images

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestLoginsOfARegistry(t *testing.T) {
	all, err := ParseLogins([]byte(`{"auths":{
		"https://index.docker.io/v1/":{"auth":"aHViOnB3"},
		"https://reg.test:5000/v2/":{"username":"u","password":"p"},
		"reg.test:5000/team":{"auth":"dGVhbTpwOnc="},
		"[fd00::1]:5000":{"username":"six"},
		"":{"username":"nobody"}, "broken.test":{"auth":"!"},
		"*.cloud.test":{"registrytoken":"tok"}}}`), "uid")
	if err == nil || !strings.Contains(err.Error(), "broken.test") {
		t.Errorf("the broken entry: %v", err)
	}
	for ref, want := range map[string]string{
		"busybox": "hub:pw", "registry-1.docker.io/library/busybox": "hub:pw",
		"reg.test:5000/x": "u:p", "reg.test:5000/team/app": "team:p:w u:p", "reg.test:5000/teams": "u:p", "reg.test/x": "",
		"eu.cloud.test/x": ":tok", "a.eu.cloud.test/x": "", "[fd00::1]:5000/x": "six:", "[fd00::2]:5000/x": "",
	} {
		var got []string
		for _, a := range loginsFor(endpoint{name: must(ParseReference(ref))(t)}, all) {
			if a.Secret == "uid" {
				got = append(got, a.Username+":"+a.Password+a.RegistryToken)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", ref, got, want)
		}
	}
	if got, err := ParseLogins([]byte(`{"reg.test":{"auth":"dTpw"}}`), ""); err != nil || len(got) != 1 || got[0].Username != "u" {
		t.Errorf(".dockercfg: %v, %v", got, err)
	}
	for _, bad := range []string{"", "{", `{"auths":{"reg.test":{"auth":"bm9jb2xvbg=="}}}`} {
		if _, err := ParseLogins([]byte(bad), ""); err == nil {
			t.Errorf("the invalid configuration %q was accepted", bad)
		}
	}
}

func TestImageNeedsTheLoginThatPulledIt(t *testing.T) {
	b := newBench(t)
	pushed := b.push(t, "secret:1", two())
	b.reg.RequireLogin("me", "old")
	name := b.host + "/secret:1"
	login := func(password, secret string) Auth {
		return Auth{For: b.host, Username: "me", Password: password, Secret: secret}
	}
	img := must(b.Pull(t.Context(), name, login("wrong", "other"), login("old", "first")))(t)
	permits := func(what string, want bool, creds ...Auth) {
		t.Helper()
		if b.Permits(img, creds...) != want {
			t.Errorf("%s: want %v", what, want)
		}
	}
	b.reopen(t)
	permits("no login", false)
	permits("a login that the registry refused", false, login("wrong", "other"))
	permits("the same login in another Secret", true, login("old", "second"))
	permits("another password in the same Secret", true, login("new", "first"))
	if index := must(os.ReadFile(b.disk.path(indexFile)))(t); bytes.Contains(index, []byte(`old`)) {
		t.Errorf("the index contains the password: %s", index)
	}
	for _, ref := range []string{name, img.PinnedName(name), img.ID} {
		_, err := b.Pull(t.Context(), ref)
		failsWith(t, err, apierr.ErrUnauthorized, b.host)
	}

	// A pod's own registry vouches for the digest, which is no secret.
	liar := serve(t, false, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Docker-Content-Digest", must(pushed.Digest())(t))
	})
	if _, err := b.Pull(t.Context(), liar.host+"/secret@"+must(pushed.Digest())(t)); err == nil {
		t.Error("a registry that has only the digest provided the image")
	}
	permits("after the refusals", false)

	for i, ref := range []string{name, img.PinnedName(name), img.ID} {
		rotated := login(fmt.Sprint("new", i), "")
		b.reg.RequireLogin("me", rotated.Password)
		permits("a new password", false, rotated)
		must(b.Pull(t.Context(), ref, rotated))(t)
		permits("a new password that the registry has accepted", true, rotated)
	}
	b.cfg.Logins = []Auth{login("old", "")}
	permits("the node's login", true)
	b.cfg.Logins = nil

	if err := errors.Join(b.Close(), os.Remove(b.disk.path(indexFile)), os.Remove(b.disk.path(indexCopy))); err != nil {
		t.Fatal(err)
	}
	b.open(t)
	permits("after the loss of the index", false)

	b.reg.RequireLogin("", "")
	must(b.Pull(t.Context(), name, login("unasked", "third")))(t)
	permits("an image that the registry gives to everyone", true)
	b.reg.RequireLogin("me", "old")
	must(b.Pull(t.Context(), name, login("old", "first")))(t)
	permits("an image that was open", true)
}

func TestRemember(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	b.push(t, "app:2", testimage.Spec{Layers: two().Layers[:1]})
	first := must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	other := must(b.Pull(t.Context(), b.host+"/app:2"))(t)
	web := Template{Owner: "shop", Text: "web"}
	dns := Template{Owner: "shop", Text: "dns"}
	foreign := Template{Owner: "eve", Text: "web"}
	if err := errors.Join(b.Remember(web, first), b.Remember(dns, first), b.Remember(web, other)); err != nil {
		t.Fatal(err)
	}
	b.reopen(t)
	for template, want := range map[Template]string{web: other.ID, dns: first.ID, foreign: ""} {
		if got, _ := b.Remembered(template); got.ID != want {
			t.Errorf("%s: got %q, want %q", template, got.ID, want)
		}
	}
	before := must(os.Stat(b.disk.path(indexFile)))(t)
	if err := b.Remember(web, other); err != nil || !os.SameFile(before, must(os.Stat(b.disk.path(indexFile)))(t)) {
		t.Errorf("the index was written again: %v", err)
	}
	var list []string
	for i := range 2 * maxProofs {
		list = newest(list, []string{fmt.Sprint(i), "secret"})
	}
	if len(list) != maxProofs || !slices.Contains(list, "secret") || slices.Contains(list, "0") {
		t.Errorf("after many rotations: %v", list)
	}
}

func TestNamespaceDisplacesNoTemplateOfAnother(t *testing.T) {
	all := records{"id": {ID: "id"}}
	web := Template{Owner: "shop", Text: "web"}
	all.remember(web, "id")
	var last Template
	for i := range 2 * maxTemplates {
		last = Template{Owner: "eve", Text: fmt.Sprint(i)}
		all.remember(last, "id")
	}
	if keys := all["id"].Templates; len(keys) != maxTemplates || all.remembered(web) == nil || all.remembered(last) == nil {
		t.Errorf("%d templates are left: %v", len(keys), keys)
	}
}

func TestTemplatesCountForTheirNamespace(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	img := must(b.Pull(WithOwner(t.Context(), "shop"), b.host+"/app:1"))(t)
	before, _ := b.catalog.snapshot().size("")
	b.catalog.cfg.MaxIndex = 4 * before
	var err error
	for i := 0; i < maxTemplates && err == nil; i++ {
		err = b.Remember(Template{Owner: "eve", Text: fmt.Sprint(i)}, img)
	}
	if err == nil {
		t.Error("the namespace's templates have no limit")
	}
	if err := b.Remember(Template{Owner: "shop", Text: "web"}, img); err != nil {
		t.Error("another namespace:", err)
	}
}

func TestFullShareTakesNoFurtherLogin(t *testing.T) {
	b := newBench(t)
	b.push(t, "secret:1", two())
	pull := func(password string) error {
		b.reg.RequireLogin("me", password)
		_, err := b.Pull(t.Context(), b.host+"/secret:1", Auth{For: b.host, Username: "me", Password: password})
		return err
	}
	must(0, pull("old"))(t)
	b.catalog.cfg.MaxIndex = 1
	must(0, pull("old"))(t)
	if err := pull("new"); err == nil || !strings.Contains(err.Error(), "index is full") {
		t.Errorf("got %v, want an error about the full index", err)
	}
}
