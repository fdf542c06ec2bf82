// Package batch defines the kinds of the API group batch.
package batch
