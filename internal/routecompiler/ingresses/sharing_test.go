package ingresses

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestBorrowedCertificates(t *testing.T) {
	const (
		wildcard   = "*.x/ web; tls wild *.x"
		wantsTLS   = "h.x/ web; tls - h.x"
		byDefault  = "ingress-default-certificate: c/default"
		shareAll   = "; " + shareHosts + ": *"
		selfSigned = "b/taker: self-signed"
	)
	for _, tt := range []struct {
		name, owner, taker, settings string
		want, problem                string // the certificate of h.x
	}{
		{name: "no consent", owner: wildcard, taker: wantsTLS, problem: selfSigned},
		{name: "the taker's consent", owner: wildcard, taker: wantsTLS + shareAll, problem: selfSigned},
		{name: "the owner's consent", owner: wildcard + shareAll, taker: wantsTLS, want: "a/wild"},
		{name: "not asked for", owner: wildcard + shareAll, taker: "h.x/ web"},
		{name: "managed, no consent", owner: "*.x/ web; tls - *.x; " + managed, taker: wantsTLS + shareAll, problem: selfSigned},
		{name: "managed", owner: "*.x/ web; tls - *.x; " + managed + shareAll, taker: wantsTLS, want: "*.x"},
		{name: "catch-all, no consent", owner: "/ web; tls wild", taker: wantsTLS + shareAll, problem: selfSigned},
		{name: "catch-all", owner: "/ web; tls wild" + shareAll, taker: wantsTLS, want: "a/wild"},
		{name: "default", owner: "y/ web", taker: wantsTLS, settings: byDefault, want: "c/default"},
		{name: "default before a stranger's", owner: wildcard + shareAll, taker: wantsTLS, settings: byDefault, want: "c/default"},
		{name: "default after a missing Secret", owner: "y/ web", taker: "h.x/ web; tls gone h.x", settings: byDefault,
			want: "c/default", problem: "b/taker: served with the certificate of the Secret c/default"},
		{name: "default for other names", owner: "y/ web", taker: wantsTLS, settings: "ingress-default-certificate: c/other",
			problem: "b/taker: the default certificate's Secret c/other has a certificate for other names"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t)
			c.settings("{ingress-ca-domains: x, " + tt.settings + "}")
			c.certificate("a/wild", "*.x")
			c.certificate("c/default", "*.x")
			c.certificate("c/other", "*.y")
			c.ingress("a/owner", strings.Split(tt.owner, "; ")...)
			c.ingress("b/taker", strings.Split(tt.taker, "; ")...)
			r := c.compile()
			c.expectProblems(r, []string{tt.problem}[:min(len(tt.problem), 1)]...)
			h := r.Config.Hosts["h.x"]
			if got := h.KeyPair + h.Managed; got != tt.want || h.KeyPair != "" && r.Config.KeyPairs[h.KeyPair] == nil {
				t.Errorf("h.x gets the certificate %q, want %q\n%s", got, tt.want, summary(r.Config))
			}
		})
	}
}

func TestOwnWildcardIsNotReportedAsSelfSigned(t *testing.T) {
	c := newCluster(t)
	c.settings("{ingress-default-certificate: c/default}")
	c.certificate("c/default", "*.x")
	c.certificate("a/wild", "*.x")
	c.ingress("a/wild", "*.x/ web", "tls wild *.x")
	c.ingress("a/own", "h.x/ web", "tls - h.x")
	c.expect("[] secret=c/default\n*.x[a] secret=a/wild />a/web,https\nh.x[a] secret=a/wild />a/web,https")
}

// The taker names the host first and shares it, so that the certificate's namespace becomes a guest without noticing.
func TestHostsOwnerCannotTakeAGuestsCertificate(t *testing.T) {
	c := newCluster(t)
	c.certificate("a/wild", "*.x")
	c.ingress("b/taker", "*.x/login web", shareHosts+": *")
	c.ingress("a/shop", "*.x/ web", "tls wild *.x")
	c.expect("*.x[b *] /login>b/web />a/web,https", "a/shop: annotate this Ingress with "+shareHosts+": b")
	c.ingress("a/shop", "*.x/ web", "tls wild *.x", shareHosts+": b")
	c.expect("*.x[b *] secret=a/wild /login>b/web />a/web,https")
}

func TestOnlyAnAdministratorGrantsWPAD(t *testing.T) {
	c := newCluster(t)
	ing := c.ingress("a/x", "wpad.home.arpa/ web")
	c.expect("", "a/x: have an administrator")
	c.expectWarning(ing, "have an administrator")
	c.objects[OwnersKey] = &corev1.ConfigMap{Data: map[string]string{"wpad.home.arpa": "a"}}
	c.expect("wpad.home.arpa[a] />a/web")
	c.expectWarning(ing, "")
}

func TestWriterIsWarnedOfAForeignHost(t *testing.T) {
	c := newCluster(t)
	c.expectWarning(c.ingress("a/app", "x/ web"), "")
	c.ingress("a/other", "y/ web", shareHosts+": b")
	c.compile()
	login := c.ingress("b/login", "x/outpost web", shareHosts+": *")
	c.expectWarning(login, "host x belongs to the namespace a")
	c.ingress("a/app", "x/ web", shareHosts+": b")
	c.expectWarning(login, "")
}

// Each guest of a wildcard gets a route that blocks it, if the guest's protected Ingress exceeds its limit.
func TestGuestsOfWildcardsAreWithinTheLimit(t *testing.T) {
	const guests, limit = 5, 20 << 10
	c := newCluster(t)
	var rules []string
	for i := range 200 {
		rules = append(rules, fmt.Sprintf("*.%d/ web", i))
	}
	list := []*ingress{parse(c.ingress("a/owner", append(rules, shareHosts+": *")...), nil, false)}
	measure := func() int {
		b := c.compiler.newBuild(inputs{objects: c, model: &gateways.Model{}, ingresses: list}, limit)
		b.fill(nil)
		data, err := json.Marshal(routing.Diff(routing.Config{}, b.config))
		if err != nil {
			t.Fatal(err)
		}
		return len(data)
	}
	alone := measure()
	for i := range guests {
		list = append(list, parse(c.ingress(fmt.Sprintf("%063d/%0253d", i, i), append(rules, lan)...), nil, false))
	}
	if added := measure() - alone; added > guests*limit {
		t.Errorf("%d guests add %d bytes to the feed, want at most their limits of %d each", guests, added, limit)
	}
}
