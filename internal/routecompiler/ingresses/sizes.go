package ingresses

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/wherry-project/wherry/internal/routing"
)

// A size is an upper bound of the JSON that ingressd gets, and an estimate of the memory that it needs. Only the names and
// owners of hosts, their references to borrowed certificates, and one route that blocks each host are not counted: the record
// limits them.
const (
	maxSize        = 16 << 20 // of a namespace
	maxClusterSize = 32 << 20
	tooLarge       = "the namespace's routes, endpoints and certificates exceed 16 MiB, or its share of the cluster's 32 MiB"

	// routeSize covers the parts of a route whose length the API limits, such as the backend. It also covers a host's
	// reference to a certificate.
	routeSize = 1 << 10
	// backendSize covers a backend or a key pair without its contents.
	backendSize  = 512
	endpointSize = 128
)

// encodedSize returns the size of values. In JSON, a character takes up to six bytes.
func encodedSize(values ...any) int {
	data, err := json.Marshal(values)
	if err != nil {
		return maxSize + 1
	}
	return routing.DecodedSize(data)
}

// budget counts the sizes of the namespaces during one build.
type budget struct {
	sizes map[string]int // by namespace
	limit int            // of each size
}

// reserve counts size bytes against a namespace's limit, and reports whether they fit.
func (b *budget) reserve(namespace string, size int) bool {
	total := b.sizes[namespace] + size
	if total <= b.limit {
		b.sizes[namespace] = total
	}
	return total <= b.limit
}

// fairShare returns the highest limit for each namespace at which all fit into total, and whether they fit already.
func fairShare(sizes map[string]int, total int) (limit int, fit bool) {
	for i, size := range slices.Sorted(maps.Values(sizes)) {
		if share := total / (len(sizes) - i); size > share {
			return share, false
		}
		total -= size
	}
	return 0, true
}
