package controllers

// Build returns the controllers without running them.
var Build = build
