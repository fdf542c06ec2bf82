package podspec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// DNSAliases lists further names by which the pods of a Service's namespace find the Service.
const DNSAliases = "wherry.dev/dns-aliases"

// MaxDNSAliases is the maximum number of a Service's aliases. Every node holds all aliases in memory.
const MaxDNSAliases = 64

const (
	// maxAliasLength leaves room for the namespace and the cluster's domain, which resolvers append.
	maxAliasLength = 128
	// maxAliasLabels follows from ndots:5. musl does not apply the search list to a name with five dots.
	maxAliasLabels = 5
)

var aliasLabel = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_-]{0,62}$`)

// ParseDNSAliases returns the names in a value of the annotation DNSAliases. It returns an error unless all are valid.
func ParseDNSAliases(value string) ([]string, error) {
	if value == "" {
		return nil, nil
	}
	if n := strings.Count(value, ",") + 1; n > MaxDNSAliases {
		return nil, fmt.Errorf("lists %d names; at most %d are allowed, so move some to a second Service", n, MaxDNSAliases)
	}
	names := strings.Split(value, ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
		if err := CheckDNSAlias(names[i]); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// CheckDNSAlias returns an error if a name cannot be an alias of a Service.
func CheckDNSAlias(name string) error {
	if len(name) > maxAliasLength {
		return fmt.Errorf("%.40q… has more than %d characters; use a shorter name", name, maxAliasLength)
	}
	labels := strings.Split(strings.ToLower(name), ".")
	switch {
	case slices.ContainsFunc(strings.Split(name, "."), func(l string) bool { return !aliasLabel().MatchString(l) }):
		return fmt.Errorf(`%q is not a host name; list names of letters, digits, "_", "-" and ".", separated by commas, `+
			`such as "my_db,db.local"`, name)
	case strings.Trim(name, "0123456789.") == "":
		return fmt.Errorf("%q would be read as an address; use a name with a letter", name)
	case len(labels) > maxAliasLabels:
		return fmt.Errorf("%q has more than %d dots, so resolvers would ask outside the cluster; use a shorter name, or hostAliases",
			name, maxAliasLabels-1)
	case slices.Contains(labels[1:], "svc"):
		return fmt.Errorf(`%q has the form of a Service's name; use a name without ".svc"`, name)
	}
	return nil
}
