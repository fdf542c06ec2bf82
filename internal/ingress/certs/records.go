package certs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libdns/libdns"
)

// maxRecords limits the ledger's records. Beyond it, the oldest are forgotten.
const maxRecords = 200

// record is a TXT value that an order adds. Only this value is ever deleted: other orders and other programs may have
// values at the same name.
type record struct {
	Order string    `json:"order"` // the managed name
	Zone  string    `json:"zone"`  // with a final dot, like Name
	Name  string    `json:"name"`
	Value string    `json:"value"`
	At    time.Time `json:"at"`
}

func (r record) libdns() []libdns.Record {
	return []libdns.Record{libdns.TXT{Name: libdns.RelativeName(r.Name, r.Zone), TTL: time.Minute, Text: r.Value}}
}

func (r record) same(other record) bool { return r.Name == other.Name && r.Value == other.Value }

// note adds a record to the ledger, and reports whether the ledger had it already.
func (l *ledger) note(r record) bool {
	known := slices.ContainsFunc(l.Records, r.same)
	l.forget(r)
	l.Records = append(l.Records, r)
	l.Records = l.Records[max(0, len(l.Records)-maxRecords):]
	return known
}

func (l *ledger) forget(r record) { l.Records = slices.DeleteFunc(l.Records, r.same) }

// leftovers returns the records whose orders have ended, unless a sweep has failed recently.
func (o *orderer) leftovers(w *wanted, l ledger) []record {
	if o.sweptWith == digest(w.options) && time.Now().Before(o.nextSweep) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(l.Records), func(r record) bool { return hasKey(o.running, r.Order) })
}

// sweep deletes records from the DNS, and returns those that the ledger may forget. The caller holds the lock, and starts
// no order meanwhile: the ACME server may give a new order the same value.
func (o *orderer) sweep(ctx context.Context, w *wanted, records []record) (done []record) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTimeout)
	defer cancel()
	provider, invalid := newProvider(w.options.DNS)
	for _, r := range records {
		err := invalid
		if !slices.Contains(listOfNames(w.options.DNS["zones"]), canonical(r.Zone)) {
			err = errors.New("its zone is no longer listed in the Secret " + providerSecret)
		} else if err == nil {
			_, err = provider.DeleteRecords(ctx, r.Zone, r.libdns())
		}
		switch {
		case err == nil:
			done = append(done, r)
		case time.Since(r.At).Abs() >= week:
			o.Log.Warn("delete DNS record failed for the last time", "record", r.Name, "value", r.Value, "err", err)
			done = append(done, r)
		default:
			o.Log.Warn("delete DNS record failed", "record", r.Name, "value", r.Value, "err", err)
			o.sweptWith = digest(w.options)
			o.nextSweep = time.Now().Add(o.resweep)
		}
	}
	return done
}
