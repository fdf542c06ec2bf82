package link

import "errors"

// Changes lead from the entries that a table has to the entries that it should have.
type Changes[T any] struct {
	set, remove []T
}

// Diff compares the entries of a table with the wanted entries. key returns what identifies an entry, and all of its
// content. A wanted entry replaces the entry with the same identity, which is therefore not deleted.
func Diff[T any, K comparable](have, want []T, key func(T) (id, all K)) Changes[T] {
	present := make(map[K]K, len(have))
	for _, entry := range have {
		id, all := key(entry)
		present[id] = all
	}
	var c Changes[T]
	wanted := make(map[K]bool, len(want))
	for _, entry := range want {
		id, all := key(entry)
		wanted[id] = true
		if old, ok := present[id]; !ok || old != all {
			c.set = append(c.set, entry)
		}
	}
	for _, entry := range have {
		if id, _ := key(entry); !wanted[id] {
			c.remove = append(c.remove, entry)
		}
	}
	return c
}

// ByValue is a key for Diff by which an entry replaces no other: an entry that differs at all is deleted and added.
func ByValue[T comparable](entry T) (id, all T) { return entry, entry }

// SetThenDelete applies the changes, and stops at the first error. No entry goes before all wanted entries are there.
func (c Changes[T]) SetThenDelete(set, remove func(T) error) error {
	for _, entry := range c.set {
		if err := set(entry); err != nil {
			return err
		}
	}
	for _, entry := range c.remove {
		if err := remove(entry); err != nil {
			return err
		}
	}
	return nil
}

// DeleteThenSet applies as many changes as it can, and returns all errors. ByValue needs this order: the kernel may take
// an old and a new entry for the same, and would delete the new entry.
func (c Changes[T]) DeleteThenSet(set, remove func(T) error) error {
	var errs []error
	for _, entry := range c.remove {
		errs = append(errs, remove(entry))
	}
	for _, entry := range c.set {
		errs = append(errs, set(entry))
	}
	return errors.Join(errs...)
}
