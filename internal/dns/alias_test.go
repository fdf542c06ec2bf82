package dns

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

// withAliases returns the records of cluster, and services with aliases in the namespaces shop, shared and secret.
func withAliases() *Edit {
	e := cluster().Edit()
	headless := func(name, address string, aliases ...string) {
		e.PutService(Service{Namespace: "shop", Name: name, Headless: true, Aliases: aliases,
			Endpoints: []Endpoint{endpoint(address, "own", address != "10.244.3.9")}})
	}
	headless("my-db", "10.244.3.1", "my_db", "DB", "db.local", "app.example.com", "a.b.c.d.e", "both")
	headless("minio", "10.244.3.2", "both", "bucket.minio", "BOTH")
	headless("greedy", "10.244.3.3", "minio", "idle", "own.minio", "web.default", "down.default", "db-0.db.default", "free.default")
	headless("idle", "10.244.3.9", "unready")
	e.PutService(Service{Namespace: "shop", Name: "vip", ClusterIPs: addrs("10.96.3.1", "fd00::3:1"), Aliases: []string{"both"}})
	for name, target := range map[string]string{"a": "my-db.shop.svc" + z, "b": "minio.shop.svc.cluster.local", "c": "gone.shop.svc" + z} {
		e.PutService(Service{Namespace: "shared", Name: name, ExternalName: target, Aliases: []string{"all_of_them"}})
	}
	e.PutService(Service{Namespace: "shared", Name: "out", ExternalName: "www.example.org", Aliases: []string{"way_out"}})
	e.PutService(Service{Namespace: "secret", Name: "s", ClusterIPs: addrs("10.96.3.2"), Aliases: []string{"my_s"}})
	return e
}

func searchesAllButSecret(client netip.Addr, namespace string) bool {
	return client.IsLoopback() && namespace != "secret"
}

func TestAliases(t *testing.T) {
	const db, minio, greedy, none = "NOERROR: 5 IN A 10.244.3.1", "NOERROR: 5 IN A 10.244.3.2", "NOERROR: 5 IN A 10.244.3.3", "NXDOMAIN SOA"
	s := serve(t, Config{Searches: searchesAllButSecret}, withAliases().Records())
	for _, tt := range []struct {
		why, name string
		qtype     uint16
		want      string
	}{
		{"an underscore", "my_db.shop", dns.TypeA, db},
		{"capitals in the alias", "db.shop", dns.TypeA, db},
		{"capitals in the question", "MY_DB.Shop", dns.TypeA, db},
		{"two labels", "db.local.shop", dns.TypeA, db},
		{"three labels", "app.example.com.shop", dns.TypeA, db},
		{"five labels", "a.b.c.d.e.shop", dns.TypeA, db},
		{"the other family", "my_db.shop", dns.TypeAAAA, "NOERROR SOA"},
		{"another type", "my_db.shop", dns.TypeTXT, "NOERROR SOA"},
		{"the way to an alias", "example.com.shop", dns.TypeA, none},
		{"below an alias", "www.app.example.com.shop", dns.TypeA, none},
		{"no endpoints", "unready.shop", dns.TypeA, none},
		{"several services", "both.shop", dns.TypeA, db + ", 5 IN A 10.244.3.2, 5 IN A 10.96.3.1"},
		{"several services, IPv6", "both.shop", dns.TypeAAAA, "NOERROR: 5 IN AAAA fd00::3:1"},
		{"below a service", "bucket.minio.shop", dns.TypeA, minio},
		{"a service's name", "minio.shop", dns.TypeA, minio},
		{"the name of a service without endpoints", "idle.shop", dns.TypeA, none},
		{"a host's name", "own.minio.shop", dns.TypeA, minio},
		{"a service of another namespace", "web.default.shop", dns.TypeA, none},
		{"such a service without endpoints", "down.default.shop", dns.TypeA, none},
		{"a host of another namespace", "db-0.db.default.shop", dns.TypeA, none},
		{"no service of another namespace", "free.default.shop", dns.TypeA, greedy},
		{"another namespace's alias", "my_db.default", dns.TypeA, none},
		{"a namespace that the client does not search", "my_s.secret", dns.TypeA, none},
		{"external names in the cluster", "all_of_them.shared", dns.TypeA, db + ", 5 IN A 10.244.3.2"},
		{"an external name", "way_out.shared", dns.TypeCNAME, "NOERROR: 5 IN CNAME www.example.org."},
	} {
		for _, network := range []string{"udp", "tcp"} {
			if got := words(exchange(t, s, network, new(dns.Msg).SetQuestion(tt.name+".svc"+z, tt.qtype))); got != tt.want {
				t.Errorf("%s: %s over %s: got %s, want %s", tt.why, tt.name, network, got, tt.want)
			}
		}
	}
}

func TestAliasesFollowTheirService(t *testing.T) {
	e := withAliases()
	before := e.Records()
	e.PutService(Service{Namespace: "shop", Name: "my-db", ClusterIPs: addrs("10.96.3.3"), Aliases: []string{"new"}})
	e.DeleteService("shop", "minio")
	s := serve(t, Config{Searches: searchesAllButSecret}, e.Records())
	for name, want := range map[string]string{
		"my_db": "NXDOMAIN SOA", "new": "NOERROR: 5 IN A 10.96.3.3", "both": "NOERROR: 5 IN A 10.96.3.1",
	} {
		if got := words(ask(t, s, name+".shop.svc"+z, dns.TypeA)); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	if !before.hasAlias(".my_db.shop.svc") || before.hasAlias(".new.shop.svc") {
		t.Error("the edit has changed an earlier version")
	}
}

func TestAliasesLeaveOtherNamesOnTheFastPath(t *testing.T) {
	s := unstarted(t)
	s.SetRecords(withAliases().Records())
	for _, name := range []string{"my-db.shop.svc", "example.com.shop.svc", "my_db.default.svc", "my_db.svc", "my_db.shop"} {
		for _, b := range queries(t, name+z) {
			if s.fastReply(nil, b) == nil {
				t.Errorf("%q takes the slow path", b)
			}
		}
	}
}

func TestPrivateServiceCapturesNoOutsideName(t *testing.T) {
	e := cluster().Edit()
	for _, namespace := range []string{"shop", "secret"} {
		e.PutService(Service{Namespace: namespace, Name: "example", Headless: true, Private: true,
			Endpoints: []Endpoint{endpoint("10.244.3.1", "www", true)}})
	}
	e.PutService(Service{Namespace: "default", Name: "way", ExternalName: "example.secret.svc" + z})
	s := serve(t, Config{Searches: searchesAllButSecret}, e.Records())
	for name, want := range map[string]int{
		"example.secret": dns.RcodeNameError, "www.example.secret": dns.RcodeNameError,
		"example.shop": dns.RcodeSuccess, "way.default": dns.RcodeSuccess,
	} {
		for _, network := range []string{"udp", "tcp"} {
			if got := exchange(t, s, network, new(dns.Msg).SetQuestion(name+".svc"+z, dns.TypeA)); got.Rcode != want {
				t.Errorf("%s over %s: got %s, want %s", name, network, words(got), dns.RcodeToString[want])
			}
		}
	}
}
