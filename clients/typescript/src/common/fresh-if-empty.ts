/**
 * Replaces a map of running jobs if it is empty. V8 links each table of a Map to the one that
 * replaces it. Once one table is in the old generation, that chain keeps every deleted entry
 * alive until a major collection. A new Map ends the chain.
 */
export function freshIfEmpty<K, V>(map: Map<K, V>): Map<K, V> {
  return map.size === 0 ? new Map() : map;
}
