package svcproxy

import (
	"hash/maphash"
	"iter"
	"slices"
)

// Services is an immutable set of services with unique names. The zero value is empty.
//
// It is a persistent hash trie: With and Without return a version that shares everything else with the
// previous one. Apply skips the shared parts, so its cost depends on the number of changed services.
type Services struct {
	root     *trie
	count    int
	elements int // the sum of Service.size
	udpPorts int // the sum of Service.publishedUDPPorts
}

// trie is a node of the trie. Each level uses trieBits of a name's hash, and the last one has the services.
type trie struct {
	children [1 << trieBits]*trie
	services []*Service
}

const trieBits, trieDepth = 4, 3

// trieSeed is random, so that users cannot choose names that end up in the same leaf.
var trieSeed = maphash.MakeSeed()

// ServicesOf returns a set with the services. Of several with the same name, the last one counts.
func ServicesOf(list ...Service) (out Services) {
	for _, s := range list {
		out = out.With(s)
	}
	return out
}

// Len returns the number of services.
func (s Services) Len() int { return s.count }

// Get returns the service with a name, or nil. The caller must not modify it.
func (s Services) Get(name string) *Service {
	t := s.root
	hash := maphash.String(trieSeed, name)
	for range trieDepth {
		t = t.child(hash)
		hash >>= trieBits
	}
	return t.find(name)
}

// With returns the set with a service added or replaced. The caller must not modify the service's slices afterwards.
func (s Services) With(service Service) Services { return s.replace(service.Name, &service) }

// Without returns the set without the service of that name.
func (s Services) Without(name string) Services { return s.replace(name, nil) }

func (s Services) replace(name string, now *Service) Services {
	was := s.Get(name)
	if equalServices(was, now) {
		return s
	}
	if was != nil {
		s.count--
		s.elements -= was.size()
		s.udpPorts -= was.publishedUDPPorts()
	}
	if now != nil {
		s.count++
		s.elements += now.size()
		s.udpPorts += now.publishedUDPPorts()
	}
	s.root = s.root.replace(maphash.String(trieSeed, name), trieDepth, was, now)
	return s
}

// All returns the services in no particular order. The caller must not modify them.
func (s Services) All() iter.Seq[*Service] {
	return func(yield func(*Service) bool) {
		diffTries(nil, s.root, trieDepth, func(_, is *Service) bool { return yield(is) })
	}
}

// changes returns the services that differ between s and next, each before and after. One of the two is nil
// if the service was added or removed.
func (s Services) changes(next Services) iter.Seq2[*Service, *Service] {
	return func(yield func(was, is *Service) bool) { diffTries(s.root, next.root, trieDepth, yield) }
}

func (t *trie) child(hash uint64) *trie {
	if t == nil {
		return nil
	}
	return t.children[hash%(1<<trieBits)]
}

func (t *trie) leaf() []*Service {
	if t == nil {
		return nil
	}
	return t.services
}

func (t *trie) find(name string) *Service {
	for _, s := range t.leaf() {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// replace returns a copy of t that has now instead of was; either may be nil. An empty trie is nil.
func (t *trie) replace(hash uint64, depth int, was, now *Service) *trie {
	next := &trie{}
	if depth == 0 {
		next.services = slices.DeleteFunc(append(slices.Clone(t.leaf()), now), func(s *Service) bool { return s == was || s == nil })
	} else {
		if t != nil {
			next.children = t.children
		}
		next.children[hash%(1<<trieBits)] = t.child(hash).replace(hash>>trieBits, depth-1, was, now)
	}
	if len(next.services) == 0 && next.children == (trie{}).children {
		return nil
	}
	return next
}

// diffTries calls yield for each service that differs, and returns false as soon as yield does.
func diffTries(a, b *trie, depth int, yield func(was, is *Service) bool) bool {
	if a == b {
		return true
	}
	for i := uint64(0); depth > 0 && i < 1<<trieBits; i++ {
		if !diffTries(a.child(i), b.child(i), depth-1, yield) {
			return false
		}
	}
	for _, was := range a.leaf() {
		if is := b.find(was.Name); !equalServices(was, is) && !yield(was, is) {
			return false
		}
	}
	for _, is := range b.leaf() {
		if a.find(is.Name) == nil && !yield(nil, is) {
			return false
		}
	}
	return true
}
