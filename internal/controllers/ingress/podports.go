package ingress

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// counterKey is the key of the ConfigMap with the last pod port that was given to a Gateway. A node's service rules and its ingressd
// may follow states of different ages, so a pod port that is used twice could lead from one Gateway's address to another's routes.
// The ConfigMap outlasts ingressd's namespace.
var counterKey = api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: "wherry-gateway-ports"}

const (
	counterField = "last"
	podPorts     = routing.LastPodPort - routing.FirstPodPort + 1
	// A counter that is older than the state by restoreJump revisions comes from a backup: revisions jump at a restore. The
	// former cluster may have used the following ports, so between one and two times restoreGap of them are skipped.
	restoreJump = 1 << 30
	restoreGap  = 1000
)

// servicePort is a port of a Gateway's Service.
type servicePort struct {
	service string
	number  int32
}

func isPodPort(n int32) bool { return n >= routing.FirstPodPort && n <= routing.LastPodPort }

// advance returns the pod port n places after last.
func advance(last, n int32) int32 {
	return routing.FirstPodPort + (last-routing.FirstPodPort+n)%podPorts
}

// lastPodPort returns the port after which the next ports are taken. counter may be nil. Without a valid counter, the used ports
// are not known, and a random start is the least likely to meet them.
func lastPodPort(counter *corev1.ConfigMap, revision uint64) int32 {
	if counter != nil {
		last, err1 := strconv.ParseInt(counter.Data[counterField], 10, 32)
		written, err2 := strconv.ParseUint(counter.ResourceVersion, 10, 64)
		switch {
		case err1 != nil || err2 != nil || !isPodPort(int32(last)):
		case revision > written+restoreJump:
			return advance(int32(last), restoreGap+rand.Int32N(restoreGap))
		default:
			return int32(last)
		}
	}
	return advance(routing.FirstPodPort, rand.Int32N(podPorts))
}

// nextPodPorts returns the n unused ports that follow last.
func nextPodPorts(last int32, n int, used map[int32]bool) ([]int32, error) {
	var out []int32
	for i := int32(1); i <= podPorts && len(out) < n; i++ {
		if p := advance(last, i); !used[p] {
			out = append(out, p)
		}
	}
	if len(out) < n {
		return nil, errors.New("all pod ports are in use: remove listeners from the Gateways")
	}
	return out, nil
}

// grant makes c.granted have a pod port for each wanted port, and for no other. It writes the counter first, and fails if the
// counter has changed since the snapshot. A port stays granted while its Service cannot be written, so retries use up no ports.
func (c *controller) grant(ctx context.Context, s *store.Snapshot, wanted []servicePort, used map[int32]bool) error {
	old := c.granted
	c.granted = map[servicePort]int32{}
	var missing []servicePort
	for _, p := range wanted {
		if n, ok := old[p]; ok && !used[n] {
			c.granted[p] = n
			used[n] = true
		} else {
			missing = append(missing, p)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	counter, exists := s.Lookup(counterKey).(*corev1.ConfigMap)
	ports, err := nextPodPorts(lastPodPort(counter, s.Revision()), len(missing), used)
	if err != nil {
		return err
	}
	next := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: counterKey.Namespace, Name: counterKey.Name}}
	write := c.write.Create
	if exists {
		next = counter.DeepCopy()
		write = c.write.Update
	}
	next.Data = map[string]string{counterField: fmt.Sprint(ports[len(ports)-1])}
	if _, err := write(ctx, next); err != nil {
		return fmt.Errorf("write the ConfigMap %s/%s: %w", counterKey.Namespace, counterKey.Name, err)
	}
	for i, p := range missing {
		c.granted[p] = ports[i]
	}
	return nil
}
