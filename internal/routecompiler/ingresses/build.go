package ingresses

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// inputs has the parsed objects of one call of Compile.
type inputs struct {
	objects   Objects
	settings  settings.Ingress
	model     *gateways.Model
	classes   ownClasses
	entrances []*entrance
	ingresses []*ingress // the oldest first
	routes    []*route   // the oldest first
	unserved  []*networkingv1.Ingress
}

// build makes a Config in which no namespace exceeds one limit.
type build struct {
	in     inputs
	config routing.Config

	// Each part points only to parts above it.
	budget       budget
	problems     problemLog
	connections  connectionSet
	owners       hostOwners
	auth         authResolver
	backends     backendSet
	certificates certificateSet
	guards       guardSet
	gateways     gatewayBuilder
}

func (c *Compiler) newBuild(in inputs, limit int) *build {
	n := len(in.ingresses) + len(in.routes)
	secrets := c.secrets(in.objects)
	in.entrances = in.findEntrances()
	b := &build{in: in}
	b.config = routing.Config{
		Options:  in.options(secrets),
		Hosts:    make(map[string]*routing.Host, n),
		Backends: make(map[string]*routing.Backend, n),
	}
	b.budget = budget{sizes: map[string]int{}, limit: limit}
	b.problems = problemLog{byIngress: map[*ingress]findings{}}
	b.owners = hostOwners{budget: &b.budget, problems: &b.problems, hosts: make(map[string]*host, n)}
	b.connections = connectionSet{objects: in.objects, known: make(map[Connection]bool, n)}
	index := newServiceIndex(in.objects)
	b.auth = authResolver{
		index:       index,
		objects:     in.objects,
		secrets:     secrets,
		authFiles:   &c.authFiles,
		authMap:     &c.authMap,
		problems:    &b.problems,
		connections: &b.connections,
	}
	b.backends = backendSet{
		index:         index,
		objects:       in.objects,
		externalNames: in.settings.ExternalNames,
		services:      &c.services,
		budget:        &b.budget,
		problems:      &b.problems,
		connections:   &b.connections,
		byRef:         make(map[backendRef]backend, n),
		byKey:         b.config.Backends,
	}
	b.certificates = certificateSet{
		settings: in.settings,
		options:  b.config.Options,
		secrets:  secrets,
		owners:   &b.owners,
		budget:   &b.budget,
		problems: &b.problems,
		byKey:    make(map[string]*routing.KeyPair, c.keyPairs.Len()),
	}
	b.guards = guardSet{specs: &c.guards, auth: &b.auth, problems: &b.problems, byObject: map[api.Object]map[string][]*guard{}}
	b.gateways = gatewayBuilder{
		model:        in.model,
		routes:       in.routes,
		guards:       &b.guards,
		config:       &b.config,
		owners:       &b.owners,
		backends:     &b.backends,
		certificates: &b.certificates,
		auth:         &b.auth,
		budget:       &b.budget,
		problems:     &b.problems,
		listeners:    map[*gateways.Listener]*listener{},
		blocks:       map[string]int{},
		ingressPaths: map[*routing.Host]map[string]*servedPaths{},
	}
	return b
}

// fill completes the Config. It takes the old record of owners, and returns the new record. It must be called only once.
func (b *build) fill(old map[string]string) map[string]string {
	claimants := slices.Clip(b.in.ingresses)
	for _, r := range b.in.routes {
		claimants = append(claimants, r.ingress)
	}
	record := b.owners.assign(claimants, old, b.in.retained(old))
	b.owners.noteAttachments(b.in.routes)
	for _, e := range b.in.entrances {
		b.addIngresses(e)
	}
	b.gateways.addGateways(b.in.entrances)
	for _, e := range b.in.entrances {
		b.withholdUnroutedHosts(e)
	}
	b.addClassNames()
	b.config.KeyPairs = b.certificates.byKey
	return record
}

func (in inputs) options(secrets secretReader) routing.Options {
	s := in.settings
	o := routing.Options{TrustedProxies: s.TrustedProxies.Prefixes(), Zone: s.Zone, CADomains: s.CADomains,
		ACME: routing.ACME{Server: s.ACMEServer, Email: s.ACMEEmail, RootCAs: s.ACMERootCAs, WeeklyLimit: int(s.ACMEWeeklyLimit)}}
	if secret := secrets.secret(routing.Namespace, routing.DNSProviderSecret); secret != nil && len(secret.Data) > 0 {
		o.ACME.DNS = map[string]string{}
		for key, value := range secret.Data {
			o.ACME.DNS[key] = string(value)
		}
	}
	if ca := secrets.secret(routing.Namespace, routing.CASecret); ca != nil {
		o.CAVersion = ca.ResourceVersion
	}
	if s.Gateway != "" {
		o.OnlyGateways = true
		if g := in.entrances[0].resolved; g != nil {
			o.Addresses = g.Assigned
		}
	} else if svc := findService(in.objects, routing.Namespace, routing.Name); svc != nil {
		for _, assigned := range svc.Status.LoadBalancer.Ingress {
			if a, err := netip.ParseAddr(assigned.IP); err == nil {
				o.Addresses = append(o.Addresses, a)
			}
		}
		slices.SortFunc(o.Addresses, netip.Addr.Compare)
	}
	return o
}

func (b *build) sortedProblems() (out []Problem) {
	for _, in := range b.in.ingresses {
		for _, f := range slices.Concat(in.findings, b.problems.byIngress[in]) {
			out = append(out, Problem{in.Ingress, f.reason, f.message, f.outage})
		}
	}
	for _, r := range b.in.routes {
		if len(r.Parents) == 0 { // another controller serves it
			continue
		}
		for _, f := range slices.Concat(r.findings, b.problems.byIngress[r.ingress]) {
			out = append(out, Problem{r.Object, f.reason, f.message, f.outage})
		}
	}
	for _, p := range b.in.model.Problems {
		out = append(out, Problem{p.Object, p.Reason, p.Message, p.Outage})
	}
	out = slices.Concat(out, b.problems.listeners, b.in.classes.sharing(b.in.entrances[0].Ingresses))
	slices.SortStableFunc(out, func(a, b Problem) int {
		return cmp.Or(byName(a.Object, b.Object), strings.Compare(a.Reason, b.Reason), strings.Compare(a.Message, b.Message))
	})
	return out
}
