/**
 * The client of Holdfast. Begin with {@link dev.holdfast.Holdfast}.
 *
 * <p>Every call takes the same path. {@code Rules} reads the method's options from the protocol.
 * {@code Call} repeats attempts until the deadline, and decides the outcome. {@code Gatherer}
 * combines attempts into batches, and {@code Nodes} sends them to the best node. {@link
 * dev.holdfast.Accounts} and {@link dev.holdfast.Items} only build requests.
 */
package dev.holdfast;
