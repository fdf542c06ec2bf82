package routelist

import (
	"fmt"
	"hash"
	"hash/fnv"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxPageBytes leaves room for the warnings and the token below gRPC's default limit of 4 MiB.
	maxPageBytes = 3 << 20
	// entryOverhead covers the tag and the length of an entry.
	entryOverhead = 5
)

// page is the part of a list that a request asks for. Any member must be able to continue a list, so a token has only the
// number of the entries on the earlier pages, and a digest of what identifies them. Endpoints and certificates may change
// between two pages.
type page struct {
	size   int // 0 for no limit
	offset int
	digest uint64
}

func parsePage(r *wherryv1.ListRoutesRequest) (page, error) {
	if r.GetPageSize() < 0 {
		return page{}, apierr.BadField("page_size", "must not be negative; use 0 for the largest pages")
	}
	p := page{size: int(r.GetPageSize())}
	if r.GetPageToken() == "" {
		return p, nil
	}
	first, second, _ := strings.Cut(r.GetPageToken(), ".")
	offset, offsetErr := strconv.ParseUint(first, 16, 31)
	digest, digestErr := strconv.ParseUint(second, 16, 64)
	if offsetErr != nil || digestErr != nil {
		return page{}, apierr.BadField("page_token", "must be empty, or the next_page_token of a response")
	}
	p.offset = int(offset)
	p.digest = digest
	return p, nil
}

// of returns the page of a whole list. It has at least one entry, if any is left.
func (p page) of(all *wherryv1.ListRoutesResponse) (*wherryv1.ListRoutesResponse, error) {
	entries := entriesOf(all)
	if p.offset > 0 && (p.offset > len(entries) || digestOf(entries[:p.offset]) != p.digest) {
		return nil, apierr.New(apierr.ErrConflict, "the routes have changed since the first page; list them again")
	}
	out := &wherryv1.ListRoutesResponse{}
	if p.offset == 0 {
		out.Warnings = all.Warnings
	}
	bytes := 0
	for i, entry := range entries[p.offset:] {
		bytes += proto.Size(entry) + entryOverhead
		full := i == p.size || bytes > maxPageBytes
		if full && i > 0 {
			out.NextPageToken = fmt.Sprintf("%x.%x", p.offset+i, digestOf(entries[:p.offset+i]))
			break
		}
		switch entry := entry.(type) {
		case *wherryv1.Route:
			out.Routes = append(out.Routes, entry)
		case *wherryv1.Gateway:
			out.Gateways = append(out.Gateways, entry)
		case *wherryv1.RouteProblem:
			out.Problems = append(out.Problems, entry)
		}
	}
	return out, nil
}

func entriesOf(all *wherryv1.ListRoutesResponse) (entries []proto.Message) {
	for _, r := range all.Routes {
		entries = append(entries, r)
	}
	for _, g := range all.Gateways {
		entries = append(entries, g)
	}
	for _, p := range all.Problems {
		entries = append(entries, p)
	}
	return entries
}

func digestOf(entries []proto.Message) uint64 {
	h := fnv.New64a()
	for _, entry := range entries {
		switch entry := entry.(type) {
		case *wherryv1.Route:
			identify(h, entry.Source, entry.Host, entry.Port, entry.Path)
		case *wherryv1.Gateway:
			identify(h, entry.Source)
		case *wherryv1.RouteProblem:
			identify(h, entry.Object, entry.Reason)
		}
	}
	return h.Sum64()
}

func identify(h hash.Hash, s *wherryv1.Subject, details ...any) {
	fmt.Fprintln(h, s.Kind, s.Namespace, s.Name, details)
}
