package routing

import "testing"

// A certificate's wildcard covers one label, and a listener's wildcard any number.
func TestWildcards(t *testing.T) {
	pair := &KeyPair{Names: []string{"*.a.test"}}
	for _, tt := range []struct {
		name                  string
		certificate, listener bool
	}{
		{"x.a.test", true, true},
		{"*.a.test", true, true},
		{"x.y.a.test", false, true},
		{"*.y.a.test", false, true},
		{"a.test", false, false},
		{".a.test", false, false},
		{"xa.test", false, false},
	} {
		if got := pair.Covers(tt.name); got != tt.certificate {
			t.Errorf("Covers(%q) = %v, want %v", tt.name, got, tt.certificate)
		}
		if got := HostnameMatches("*.a.test", tt.name); got != tt.listener {
			t.Errorf("HostnameMatches(*.a.test, %q) = %v, want %v", tt.name, got, tt.listener)
		}
	}
}

func TestCertificateHostIsTheMostSpecific(t *testing.T) {
	c := Config{Hosts: map[string]*Host{"www.test": {Managed: "exact"}, "*.test": {Managed: "wildcard"}, AnyHost: {Managed: "any"}}}
	for name, want := range map[string]string{"www.test": "exact", "x.test": "wildcard", "x.y.test": "any", "test": "any"} {
		if got := c.CertificateHost("", name).Managed; got != want {
			t.Errorf("%s gets the host %s, want %s", name, got, want)
		}
	}
}

func TestHostOf(t *testing.T) {
	for _, name := range []string{"www.test", "*.test", AnyHost} {
		if got, onListener := HostOf(HostKey(FirstPodPort, "*.test", name)); got != name || !onListener {
			t.Errorf("the listener's host %q comes back as %q, %v", name, got, onListener)
		}
		if got, onListener := HostOf(name); got != name || onListener {
			t.Errorf("the Ingress's host %q comes back as %q, %v", name, got, onListener)
		}
	}
}
