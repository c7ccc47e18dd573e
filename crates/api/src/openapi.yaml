# The calls for callers, without those of etcd's API. openapi.rs serves the ones that a port has,
# and a test there keeps this file equal to the route table. `.ci/run openapi` compares it with the
# answers of a cluster.
openapi: 3.1.0
info:
  title: paxosd
  description: >-
    A replicated key-value store and an append-only list of JSON values. Each call also takes
    `?pretty` and `?timeout_ms`. An unknown option, an unknown field and a field that is null get
    400. Only the health calls and `/metrics` ignore what they do not know.
  license: {name: MIT, identifier: MIT}
security: [{}, {token: []}]
tags:
  - {name: keys, description: The key-value store.}
  - {name: leases, description: Keys that are deleted unless somebody renews their lease.}
  - {name: list, description: The append-only list.}
  - {name: cluster, description: "Health, status and administration."}
  - name: etcd
    description: The same keys with etcd's API in JSON. Its documentation has the fields.
    externalDocs: {url: "https://etcd.io/docs/v3.6/dev-guide/api_reference_v3/"}
  - {name: endless, description: Calls that stream or wait without a timeout.}

paths:
  /keys/{key}:
    get:
      operationId: getKey
      summary: Read a key
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/key"
        - name: raw
          in: query
          description: Return only the bytes of the value.
          schema: {type: boolean, default: false}
        - $ref: "#/components/parameters/revision"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: The key, or with `raw` its value.
          headers: {ETag: {$ref: "#/components/headers/ETag"}}
          content:
            application/json: {schema: {$ref: "#/components/schemas/Key"}}
            application/octet-stream: {}
        "404": {$ref: "#/components/responses/NotFound"}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
    put:
      operationId: putKey
      summary: Write a key
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/key"
        - name: lease
          in: query
          description: Delete the key when this lease expires. Without it, the key has no lease.
          schema: {type: integer, format: int64}
        - $ref: "#/components/parameters/ifMatch"
        - $ref: "#/components/parameters/ifNoneMatch"
        - &once
          name: Idempotency-Key
          in: header
          description: >-
            A retry with the same key applies nothing, and gets the first outcome. Before format
            version 9, the header is ignored, and calls below `/once` are refused.
          schema: {type: string, minLength: 1}
        - $ref: "#/components/parameters/timeout"
      requestBody:
        description: The value. It is stored as it is.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: The key is written.
          headers: {ETag: {$ref: "#/components/headers/ETag"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Changed"}}}
        "412": {$ref: "#/components/responses/OtherRevision"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      operationId: deleteKey
      summary: Delete a key
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/key"
        - $ref: "#/components/parameters/ifMatch"
        - *once
        - $ref: "#/components/parameters/timeout"
      responses:
        "200": {$ref: "#/components/responses/Changed"}
        "404": {$ref: "#/components/responses/NotFound"}
        "412": {$ref: "#/components/responses/OtherRevision"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
  /keys:
    get:
      operationId: listKeys
      summary: List keys, a page at a time
      description: >-
        If `has_more` is true, continue `after` the last key. For consistent pages, repeat the
        `revision` of the first.
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/prefix"
        - {name: after, in: query, description: Only later keys., schema: {type: string}}
        - $ref: "#/components/parameters/limit"
        - name: folders
          in: query
          description: List all keys with a further `/` after the prefix as one folder.
          schema: {type: boolean, default: false}
        - name: values
          in: query
          description: Whether to return the values.
          schema: {type: boolean, default: true}
        - $ref: "#/components/parameters/revision"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: A page.
          content: {application/json: {schema: {$ref: "#/components/schemas/Keys"}}}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      operationId: deleteKeys
      summary: Delete all keys with a prefix, in one revision
      tags: [keys]
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string, minLength: 1}}
        - *once
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: The keys are deleted.
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Changed"
                  - anyOf:
                      - $ref: "#/components/schemas/Deleted"
                      - $ref: "#/components/schemas/Omitted"
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
  /txn:
    post:
      operationId: transaction
      summary: Read keys, change keys and append values together, if conditions hold
      tags: [keys]
      parameters:
        - *once
        - $ref: "#/components/parameters/timeout"
      requestBody:
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                if: {type: array, items: {$ref: "#/components/schemas/Condition"}}
                then: {type: array, items: {$ref: "#/components/schemas/Operation"}}
                else: {type: array, items: {$ref: "#/components/schemas/Operation"}}
            example:
              if: [{key: leader, exists: false}]
              then: [{put: {key: leader, value: web1}}, {append: {value: web1 leads}}]
              else: [{get: {key: leader}}]
      responses:
        "200":
          description: One of the two branches is applied.
          content:
            application/json:
              schema:
                type: object
                required: [succeeded, revision, results]
                properties:
                  succeeded: {type: boolean, description: Whether the conditions held.}
                  revision: {$ref: "#/components/schemas/Count"}
                  last_index:
                    description: Where the list ends now. Only if the transaction uses the list.
                    $ref: "#/components/schemas/Count"
                  repeated: {$ref: "#/components/schemas/Repeated"}
                  results:
                    type: array
                    items:
                      anyOf:
                        - $ref: "#/components/schemas/Keys"
                        - $ref: "#/components/schemas/Changed"
                        - $ref: "#/components/schemas/Deleted"
                        - $ref: "#/components/schemas/Omitted"
                        - type: object
                          required: [index]
                          properties: {index: {$ref: "#/components/schemas/Count"}}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
  /watch/keys:
    get:
      operationId: watchKeys
      summary: Stream changes of keys
      description: >-
        An event `change` has a `revision` and its `changes`. An event `progress` says up to which
        revision you have everything.
      tags: [keys, endless]
      parameters:
        - {name: key, in: query, description: Only this key., schema: {type: string, minLength: 1}}
        - $ref: "#/components/parameters/prefix"
        - name: from
          in: query
          description: The first revision. By default, the next change.
          schema: {$ref: "#/components/schemas/Count"}
        - name: progress_ms
          in: query
          description: The time without an event after which `progress` comes, from 250 to 15000.
          schema: {$ref: "#/components/schemas/Count"}
        - $ref: "#/components/parameters/lastEventId"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: Server-sent events. The id of each is its revision.
          content: {text/event-stream: {schema: {$ref: "#/components/schemas/KeyEvent"}}}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /compact:
    post:
      operationId: compact
      summary: Drop the history before a revision
      tags: [keys]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [revision]
              additionalProperties: false
              properties: {revision: {$ref: "#/components/schemas/Count"}}
      responses:
        "200":
          description: The history begins at `compacted_revision`.
          content:
            application/json:
              schema:
                type: object
                required: [revision, compacted_revision]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  compacted_revision: {$ref: "#/components/schemas/Count"}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /revision:
    post:
      operationId: raiseRevision
      summary: Raise the revision far above that of another store, and drop the history
      tags: [keys]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [above]
              additionalProperties: false
              properties: {above: {type: integer, minimum: 0, maximum: 4503599627370496}}
      responses:
        "200":
          description: The revision is higher now, or was already.
          content:
            application/json:
              schema:
                type: object
                required: [revision, raised]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  raised: {type: boolean}
        default: {$ref: "#/components/responses/Problem"}
  /store:
    get:
      operationId: getStore
      summary: How full the store is
      tags: [keys]
      parameters:
        - name: counts
          in: query
          description: Also count keys and leases. Not for callers with prefixes.
          schema: {type: boolean, default: false}
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: Its size.
          content:
            application/json:
              schema:
                type: object
                required: [revision, compacted_revision, bytes, bytes_max, history_bytes, is_full]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  compacted_revision: {$ref: "#/components/schemas/Count"}
                  bytes: {$ref: "#/components/schemas/Count"}
                  bytes_max: {$ref: "#/components/schemas/Count"}
                  history_bytes: {$ref: "#/components/schemas/Count"}
                  is_full: {type: boolean}
                  count: {type: [integer, "null"]}
                  leases: {type: [integer, "null"]}
                  list_values: {type: [integer, "null"]}
                  log_bytes: {type: [integer, "null"]}
        default: {$ref: "#/components/responses/Problem"}
  /top:
    get:
      operationId: getTop
      summary: The load of the whole cluster, by caller and by folder
      tags: [keys]
      parameters:
        - name: prefix
          in: query
          description: Only this folder. It ends with a slash.
          schema: {type: string, pattern: "^(.*/)?$"}
        - {name: caller, in: query, description: Only this name or address., schema: {type: string}}
        - name: sort
          in: query
          schema: {type: string, enum: [calls, writes, reads, bytes, watches, size], default: calls}
        - name: limit
          in: query
          description: The rows of each list. One more row has the rest.
          schema: {type: integer, minimum: 1, maximum: 200, default: 20}
      responses:
        "200":
          description: The report.
          content:
            application/json:
              schema:
                type: object
                required: [prefix, seconds, nodes, missing_nodes, is_estimate, total, callers, prefixes]
                properties:
                  prefix: {type: string}
                  caller: {type: [string, "null"]}
                  seconds: {type: number}
                  nodes: {$ref: "#/components/schemas/Count"}
                  missing_nodes: {type: array, items: {type: string}}
                  is_estimate: {type: boolean}
                  total: {$ref: "#/components/schemas/Load"}
                  callers:
                    type: array
                    items:
                      allOf:
                        - $ref: "#/components/schemas/Load"
                        - properties: {name: {type: [string, "null"]}}
                  prefixes:
                    type: array
                    items:
                      allOf:
                        - $ref: "#/components/schemas/Load"
                        - properties:
                            name: {type: string}
                            kind: {type: string, enum: [folder, keys, list, leases, other]}
                            keys: {type: [integer, "null"]}
                            bytes: {type: [integer, "null"]}
                            history_bytes: {type: [integer, "null"]}
                            event_bytes: {description: An estimate., type: [integer, "null"]}
                  store:
                    type: [object, "null"]
                    properties:
                      keys: {$ref: "#/components/schemas/Count"}
                      bytes: {$ref: "#/components/schemas/Count"}
                      bytes_max: {$ref: "#/components/schemas/Count"}
                      history_bytes: {$ref: "#/components/schemas/Count"}
                      list_values: {type: [integer, "null"]}
                      log_bytes: {type: [integer, "null"]}
        default: {$ref: "#/components/responses/Problem"}
  /store/locks:
    get:
      operationId: listLocks
      summary: List locks and elections, with their holders and first ten waiters
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/prefix"
        - {name: after, in: query, description: Only later names., schema: {type: string}}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: A page.
          content:
            application/json:
              schema:
                type: object
                required: [revision, has_more, locks]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  has_more: {type: boolean}
                  locks:
                    type: array
                    items:
                      type: object
                      required: [holder, waiters, waiter_count]
                      properties:
                        name: {type: string}
                        name_base64: {$ref: "#/components/schemas/Base64"}
                        holder: {$ref: "#/components/schemas/Key"}
                        waiters: {type: array, items: {$ref: "#/components/schemas/Key"}}
                        waiter_count: {$ref: "#/components/schemas/Count"}
        default: {$ref: "#/components/responses/Problem"}
  /store/usage:
    get:
      operationId: getUsage
      summary: Count keys and bytes below a prefix, and list its largest folders and keys
      tags: [keys]
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/limit"
        - name: folders
          in: query
          description: List only folders, and sum up the other keys in `direct`.
          schema: {type: boolean, default: false}
        - name: writer
          in: query
          description: Also report the caller that has written most of these bytes.
          schema: {type: boolean, default: false}
        - name: history
          in: query
          description: Like `folders`, but count the replaced versions and the deletions in the history.
          schema: {type: boolean, default: false}
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: The totals, and the largest first.
          content:
            application/json:
              schema:
                type: object
                required: [revision, count, bytes, has_more, largest]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  count: {$ref: "#/components/schemas/Count"}
                  bytes: {$ref: "#/components/schemas/Count"}
                  leases: {$ref: "#/components/schemas/Count"}
                  lease_bytes: {$ref: "#/components/schemas/Count"}
                  has_more: {type: boolean}
                  largest: {type: array, items: {$ref: "#/components/schemas/Share"}}
                  direct: {$ref: "#/components/schemas/Share"}
                  is_history: {type: boolean}
                  writer:
                    type: object
                    properties:
                      caller: {$ref: "#/components/schemas/VersionCaller"}
                      bytes: {$ref: "#/components/schemas/Count"}
        default: {$ref: "#/components/responses/Problem"}
  /store/history:
    get:
      operationId: getHistory
      summary: List the versions of one key, the newest first
      tags: [keys]
      parameters:
        - {name: key, in: query, required: true, schema: {type: string, minLength: 1}}
        - name: before
          in: query
          description: Only versions with a lower revision.
          schema: {$ref: "#/components/schemas/Count"}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: A page. It is empty for a key that the history does not have.
          content:
            application/json:
              schema:
                type: object
                required: [revision, compacted_revision, has_more, versions]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  compacted_revision: {$ref: "#/components/schemas/Count"}
                  has_more: {type: boolean}
                  versions: {type: array, items: {$ref: "#/components/schemas/Change"}}
        default: {$ref: "#/components/responses/Problem"}
  /store/prune:
    post:
      operationId: pruneLeases
      summary: End those of some leases that have no keys
      tags: [keys]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [leases]
              additionalProperties: false
              properties: {leases: {type: array, maxItems: 1000, items: {type: integer, format: int64}}}
      responses:
        "200":
          description: How many have ended.
          content:
            application/json:
              schema:
                type: object
                required: [revoked]
                properties: {revoked: {$ref: "#/components/schemas/Count"}}
        default: {$ref: "#/components/responses/Problem"}
  /caller:
    get:
      operationId: getCaller
      summary: Who you are, and which keys you reach
      tags: [keys]
      responses:
        "200":
          description: Both lists are empty for a caller that reaches all keys.
          content:
            application/json:
              schema:
                type: object
                required: [name, may_read, may_write, prefixes, read_prefixes]
                properties:
                  name: {type: [string, "null"]}
                  may_read: {type: boolean}
                  may_write: {type: boolean}
                  prefixes: {$ref: "#/components/schemas/Names"}
                  read_prefixes: {$ref: "#/components/schemas/Names"}
        default: {$ref: "#/components/responses/Problem"}

  /users:
    get:
      operationId: listUsers
      summary: List the users in the log
      tags: [cluster]
      responses:
        "200":
          description: The users, and the names in this node's token file.
          content:
            application/json:
              schema:
                type: object
                required: [in_force, users, in_file]
                properties:
                  in_force: {type: boolean}
                  in_file: {type: array, items: {type: string}}
                  users:
                    type: array
                    items:
                      type: object
                      required: [name, credential, roles, may, is_limited, prefixes, read_prefixes]
                      properties:
                        name: {type: string}
                        credential: {enum: [token, certificate, password]}
                        roles: {type: array, items: {type: string}}
                        may: {type: array, items: {type: string}}
                        is_limited: {type: boolean}
                        prefixes: {type: array, items: {type: string}}
                        read_prefixes: {type: array, items: {type: string}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: addUser
      summary: Add a user with a token or a certificate
      tags: [cluster]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name, may]
              additionalProperties: false
              properties:
                name: {type: string}
                sha256: {description: The hash of a long random token in hex., type: string}
                common_name: {description: In place of `sha256`., type: string}
                may: {type: array, items: {enum: [read, write, administer, backup, monitor]}}
                prefixes: {type: array, items: {type: string}}
                read_prefixes: {type: array, items: {type: string}}
            example: {name: orders, common_name: orders, may: [read, write]}
      responses:
        "200": {$ref: "#/components/responses/UsersChanged"}
        default: {$ref: "#/components/responses/Problem"}
  /users/{id}:
    delete:
      operationId: revokeUser
      summary: Revoke a user on all nodes
      tags: [cluster]
      parameters:
        - {name: id, in: path, required: true, description: Its name., schema: {type: string}}
      responses:
        "200": {$ref: "#/components/responses/UsersChanged"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}
  /users/{id}/token:
    post:
      operationId: rotateToken
      summary: Give a user a second token, or end its old one
      tags: [cluster]
      parameters:
        - {name: id, in: path, required: true, description: Its name., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              oneOf: [{required: [sha256]}, {required: [finish]}]
              properties:
                sha256: {type: string, pattern: "^[0-9a-fA-F]{64}$"}
                finish: {const: true}
      responses:
        "200": {$ref: "#/components/responses/UsersChanged"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}
  /leases:
    post:
      operationId: grantLease
      summary: Create a lease
      tags: [leases]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ttl]
              additionalProperties: false
              properties:
                ttl:
                  description: How long it lasts, in seconds or as a duration such as `15m`.
                  anyOf: [{type: integer, minimum: 1}, {type: string}]
            example: {ttl: 30}
      responses:
        "200": {$ref: "#/components/responses/Held"}
        default: {$ref: "#/components/responses/Problem"}
    get:
      operationId: listLeaseIds
      summary: List the ids of all leases
      tags: [leases]
      parameters:
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: The ids.
          content:
            application/json:
              schema:
                type: object
                required: [leases]
                properties: {leases: {type: array, items: {type: integer, format: int64}}}
        default: {$ref: "#/components/responses/Problem"}
  /leases/{id}:
    get:
      operationId: getLease
      summary: Describe a lease, with all its keys
      tags: [leases]
      parameters:
        - $ref: "#/components/parameters/lease"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: The lease.
          content: {application/json: {schema: {$ref: "#/components/schemas/Lease"}}}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: renewLease
      summary: Let the time of a lease begin again
      tags: [leases]
      parameters:
        - $ref: "#/components/parameters/lease"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200": {$ref: "#/components/responses/Held"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      operationId: revokeLease
      summary: End a lease, and delete its keys
      tags: [leases]
      parameters:
        - $ref: "#/components/parameters/lease"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200": {$ref: "#/components/responses/Changed"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}
  /store/leases:
    get:
      operationId: listLeases
      summary: List leases, each with its first ten keys
      tags: [leases]
      parameters:
        - $ref: "#/components/parameters/prefix"
        - name: after
          in: query
          description: Only higher ids.
          schema: {type: integer, format: int64}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: A page.
          content:
            application/json:
              schema:
                type: object
                required: [revision, has_more, leases]
                properties:
                  revision: {$ref: "#/components/schemas/Count"}
                  has_more: {type: boolean}
                  leases: {type: array, items: {$ref: "#/components/schemas/Lease"}}
        default: {$ref: "#/components/responses/Problem"}

  /send:
    post:
      operationId: send
      summary: Append values to the list
      tags: [list]
      parameters:
        - &idempotency-key
          name: Idempotency-Key
          in: header
          description: A retry with the same key and value is written only once.
          schema: {type: string, minLength: 1, maxLength: 255}
        - &file-lines
          name: Paxos-Lines
          in: header
          description: >-
            The values are these lines of a file, and the `Idempotency-Key` is `FILE/FIRST`. Lines
            that the file is already past get 409.
          schema: {type: string, pattern: "^[1-9][0-9]*-[1-9][0-9]*$"}
        - &wait
          name: wait
          in: query
          description: With `false`, respond at once with 202.
          schema: {type: boolean, default: true}
        - $ref: "#/components/parameters/timeout"
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/Write"}}
          application/x-ndjson: {schema: {type: string, description: One value on each line.}}
      responses:
        "200":
          description: The values are written. A body with lines gets one response on each line.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Written"}}
            application/x-ndjson: {}
        "202": {$ref: "#/components/responses/Accepted"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
  /propose:
    post:
      operationId: propose
      summary: Append values to the list, at a proposer
      tags: [list]
      parameters:
        - *idempotency-key
        - *file-lines
        - *wait
        - name: forward
          in: query
          description: With `false`, a follower responds with 403.
          schema: {type: boolean, default: true}
        - $ref: "#/components/parameters/timeout"
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/Proposal"}}}
      responses:
        "200":
          description: The values are written.
          content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}
        "202": {$ref: "#/components/responses/Accepted"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
  /read:
    get:
      operationId: read
      summary: Read values of the list
      tags: [list]
      parameters: &read-options
        - name: from
          in: query
          description: The first index. By default, the newest values are returned.
          schema: {$ref: "#/components/schemas/Count"}
        - name: after
          in: query
          description: Wait until this index is delivered.
          schema: {$ref: "#/components/schemas/Count"}
        - &filter
          name: filter
          in: query
          description: >-
            By default, the events of callers that are limited to prefixes are left out. `all`
            includes them, and `unnamed` leaves out all events.
          schema: {enum: [all, unnamed]}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses: &read-responses
        "200":
          description: A page. Continue from `next_index`.
          content:
            application/json:
              schema:
                type: object
                required: [values, first_index, next_index, delivered_index, consistency, has_more]
                properties:
                  values: {type: array, items: {}}
                  keys:
                    description: The names of the values that have one.
                    type: array
                    items:
                      type: object
                      required: [index]
                      properties:
                        index: {$ref: "#/components/schemas/Count"}
                        key: {type: string}
                        key_base64: {type: string, contentEncoding: base64}
                  first_index: {$ref: "#/components/schemas/Count"}
                  next_index: {$ref: "#/components/schemas/Count"}
                  delivered_index: {$ref: "#/components/schemas/Count"}
                  consistency: {enum: [linearizable, stale]}
                  history: {type: string, description: It changes with each restore.}
                  last_request_id: {type: string, description: The write before `next_index`.}
                  has_more: {type: boolean, description: Whether the list has later values.}
                  has_older: {const: true, description: The list has earlier values.}
                  omitted:
                    description: How many values the filter has left out, if any.
                    $ref: "#/components/schemas/Count"
                  indices:
                    description: The index of each value, if the page leaves out values or passes a gap.
                    type: array
                    items: {$ref: "#/components/schemas/Count"}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /get-values:
    get:
      operationId: getValues
      summary: Read values of the list, at a learner
      tags: [list]
      parameters: *read-options
      responses: *read-responses
  /values/{index}:
    get:
      operationId: getValue
      summary: Read one value of the list, with its origin
      tags: [list]
      parameters: [{name: index, in: path, required: true, schema: {type: integer, minimum: 1}}]
      responses:
        "200":
          description: The value.
          content: {application/json: {schema: {$ref: "#/components/schemas/Value"}}}
        "404": {$ref: "#/components/responses/NotFound"}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /watch:
    get:
      operationId: watchList
      summary: Stream new values of the list
      tags: [list, endless]
      parameters:
        - name: from
          in: query
          description: The first index. By default, the next new value.
          schema: {$ref: "#/components/schemas/Count"}
        - &cursor
          name: cursor
          in: query
          description: Continue at this cursor of a page or a stream.
          schema: {type: string}
        - &cursors
          name: cursors
          in: query
          description: Whether the ids of a stream are cursors. An index cannot show every loss.
          schema: {type: boolean, default: true}
        - &caught-up
          name: caught_up
          in: query
          description: A stream sends the event `caught-up` after the values that already exist.
          schema: {type: boolean}
        - &list-progress
          name: progress_ms
          in: query
          description: A quiet stream sends the event `progress` this often, from 250 ms to 15 s.
          schema: {$ref: "#/components/schemas/Count"}
        - *filter
        - $ref: "#/components/parameters/lastEventId"
      responses:
        "200":
          description: Server-sent events. The id of each is its index, or a cursor.
          content: {text/event-stream: {schema: {$ref: "#/components/schemas/ValueEvent"}}}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /events:
    post:
      operationId: appendEvent
      summary: Append one value with a name
      tags: [list]
      parameters:
        - *once
        - $ref: "#/components/parameters/timeout"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [value]
              oneOf: [{required: [key]}, {required: [key_base64]}]
              properties:
                key: {type: string, minLength: 1}
                key_base64: {type: string, minLength: 1, contentEncoding: base64}
                value: {not: {type: "null"}}
            example: {key: carts/17, value: {added: tea}}
      responses:
        "200":
          description: The event is stored.
          content:
            application/json:
              schema:
                type: object
                required: [index]
                properties:
                  index: {$ref: "#/components/schemas/Count"}
                  repeated: {$ref: "#/components/schemas/Repeated"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        default: {$ref: "#/components/responses/Problem"}
    get:
      operationId: readEvents
      summary: Read or follow the values of the list by their names
      tags: [list, endless]
      parameters:
        - $ref: "#/components/parameters/prefix"
        - {name: key, in: query, description: Only this name., schema: {type: string}}
        - name: from
          in: query
          description: >-
            The first index, or `oldest` for what retention has left. By default, a page begins
            with the first event, and fails if it may be deleted. A stream begins with the next one.
          schema: {anyOf: [{$ref: "#/components/schemas/Count"}, {const: oldest}]}
        - *cursor
        - name: since
          in: query
          description: Leaves out the events from before this time.
          schema: {type: string, format: date-time}
        - name: until
          in: query
          description: A page leaves out the events from this time on.
          schema: {type: string, format: date-time}
        - name: last
          in: query
          description: Begin with the newest so many events.
          schema: {type: integer, minimum: 1}
        - {name: reverse, in: query, description: Newest event first., schema: {type: boolean}}
        - name: complete
          in: query
          description: >-
            Fail with 410 if retention may have deleted some of the events. This is the default,
            except with `from=oldest`, `last` and `reverse`.
          schema: {type: boolean}
        - *cursors
        - *caught-up
        - *list-progress
        - name: wait_ms
          in: query
          description: How long a page waits for an event, up to 50 s.
          schema: {$ref: "#/components/schemas/Count"}
        - {name: stream, in: query, description: Server-sent events., schema: {type: boolean}}
        - {name: values, in: query, schema: {type: boolean, default: true}}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
        - $ref: "#/components/parameters/lastEventId"
      responses:
        "200":
          description: A page. While it `has_more`, continue with its `cursor`.
          content:
            text/event-stream: {}
            application/json:
              schema:
                type: object
                required: [events, next_index, delivered_index, cursor, has_more]
                properties:
                  events:
                    type: array
                    items:
                      type: object
                      required: [index, time]
                      properties:
                        index: {$ref: "#/components/schemas/Count"}
                        key: {type: string}
                        key_base64: {type: string, contentEncoding: base64}
                        time: {type: string, format: date-time}
                        value: {}
                  next_index: {$ref: "#/components/schemas/Count"}
                  delivered_index: {$ref: "#/components/schemas/Count"}
                  oldest_index:
                    description: Where the list begins. Above 1, older values are deleted.
                    $ref: "#/components/schemas/Count"
                  has_more: {type: boolean, description: Whether further events may follow.}
                  more: {type: boolean, description: "In reverse, the same as `has_more`."}
                  reached_cut:
                    description: Whether the read reaches back to values that are deleted.
                    type: boolean
                  cursor: {type: string}
        "410": {$ref: "#/components/responses/Gone"}
        default: {$ref: "#/components/responses/Problem"}
  /get-responses:
    get:
      operationId: getResponses
      summary: The newest values that were written through this node
      tags: [list]
      parameters: [*filter]
      responses:
        "200":
          description: The values.
          content:
            application/json:
              schema:
                type: object
                required: [responses]
                properties:
                  omitted: {$ref: "#/components/schemas/Count"}
                  responses:
                    type: array
                    items:
                      type: object
                      required: [index, value, request_id, learner_id, proposal_number]
                      properties:
                        index: {$ref: "#/components/schemas/Count"}
                        key: {type: string}
                        key_base64: {type: string, contentEncoding: base64}
                        value: {}
                        request_id: {type: string}
                        learner_id: {type: integer}
                        proposal_number: {$ref: "#/components/schemas/Count"}
                        learned_at: {type: string}
                        received_at: {type: string}
        default: {$ref: "#/components/responses/Problem"}
  /requests/{id}:
    get:
      operationId: getOutcome
      summary: The outcome of a write
      tags: [list, keys]
      parameters:
        - name: id
          in: path
          required: true
          description: The `request_id` of the write.
          schema: {type: string, pattern: "^[0-9a-f]{32}-[0-9]+$"}
      responses:
        "200":
          description: What is known. An applied write has its indices, or a revision.
          content:
            application/json:
              schema:
                type: object
                required: [state]
                properties:
                  state: {enum: [applied, not_applied, pending, unknown]}
                  request_id: {type: string}
                  first_index: {$ref: "#/components/schemas/Count"}
                  last_index: {$ref: "#/components/schemas/Count"}
                  revision: {$ref: "#/components/schemas/Count"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/Problem"}

  /health:
    get:
      operationId: health
      summary: Whether this node works, with details
      tags: [cluster]
      responses:
        "200": {$ref: "#/components/responses/Health"}
        "503": {$ref: "#/components/responses/Health"}
  /livez:
    get:
      operationId: live
      summary: Whether this node runs
      tags: [cluster]
      parameters:
        - &verbose
          name: verbose
          in: query
          description: Also return the checks.
          schema: {type: boolean, default: false}
      responses: &probe-responses
        "200": {$ref: "#/components/responses/Probe"}
        "503": {$ref: "#/components/responses/Probe"}
        default: {$ref: "#/components/responses/Problem"}
  /readyz:
    get:
      operationId: ready
      summary: Whether this node can do its part
      tags: [cluster]
      parameters:
        - *verbose
        - name: connected
          in: query
          description: Also fail while the node is cut off. This is for load balancers.
          schema: {type: boolean, default: false}
        - name: reached
          in: query
          description: Also fail unless the leader reaches the node. This is for rolling restarts.
          schema: {type: boolean, default: false}
      responses: *probe-responses
  /version:
    get:
      operationId: etcdVersion
      summary: The version of etcd whose API this is
      tags: [etcd]
      responses:
        "200":
          description: The version.
          content:
            application/json:
              schema:
                type: object
                required: [etcdserver, etcdcluster]
                properties: {etcdserver: {type: string}, etcdcluster: {type: string}}
        default: {$ref: "#/components/responses/Problem"}
  /openapi.json:
    get:
      operationId: describe
      summary: This description
      tags: [cluster]
      responses:
        "200":
          description: The calls of this port.
          content: {application/json: {schema: {type: object, required: [openapi, paths]}}}
        default: {$ref: "#/components/responses/Problem"}
  /metrics:
    get:
      operationId: metrics
      summary: The metrics of this node
      tags: [cluster]
      responses:
        "200":
          description: OpenMetrics, unless `Accept` prefers the text format of Prometheus.
          content: {application/openmetrics-text: {}, text/plain: {}}
        default: {$ref: "#/components/responses/Problem"}
  /view-logs:
    get:
      operationId: viewLogs
      summary: The state of this node, and its newest events
      description: With `?follow=true`, it streams the events.
      tags: [cluster]
      parameters:
        - {name: limit, in: query, schema: {type: integer, minimum: 0, default: 100}}
        - name: since
          in: query
          description: Only events with a higher `seq`, oldest first.
          schema: {$ref: "#/components/schemas/Count"}
      responses:
        "200":
          description: The other fields depend on the role.
          content:
            application/json:
              schema:
                type: object
                required: [id, name, role, events]
                properties:
                  id: {type: integer}
                  name: {type: string}
                  role: {$ref: "#/components/schemas/Role"}
                  current_leader: {type: [integer, "null"]}
                  events:
                    type: array
                    items:
                      type: object
                      required: [seq, at, kind, text]
                      properties:
                        seq: {$ref: "#/components/schemas/Count"}
                        at: {type: string, format: date-time}
                        kind: {type: string}
                        text: {type: string}
        default: {$ref: "#/components/responses/Problem"}
  /cluster:
    get:
      operationId: getCluster
      summary: The state of all nodes, and what is wrong
      tags: [cluster]
      parameters:
        - name: fresh
          in: query
          description: Wait for a survey that is newer than the request.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: What `paxosd status` and `paxosd why` show.
          content:
            application/json:
              schema:
                type: object
                required: [cluster, can_write, leader, quorum, nodes, findings]
                properties:
                  cluster: {type: string}
                  can_write: {type: boolean}
                  leader: {type: [object, "null"]}
                  quorum: {$ref: "#/components/schemas/Quorum"}
                  nodes:
                    type: array
                    items:
                      type: object
                      required: [name, role, healthy, state]
                      properties:
                        name: {type: string}
                        role: {$ref: "#/components/schemas/Role"}
                        healthy: {type: boolean}
                        state: {type: string}
                  findings:
                    type: array
                    items:
                      type: object
                      required: [kind, severity, text, advice]
                      properties:
                        kind: {type: string}
                        severity: {type: string}
                        text: {type: string}
                        advice: {type: string}
                  lists:
                    type: object
                    description: The size of each learner's list, by the name of the learner.
                    additionalProperties:
                      type: object
                      properties:
                        values: {$ref: "#/components/schemas/Count"}
                        log_bytes: {$ref: "#/components/schemas/Count"}
        default: {$ref: "#/components/responses/Problem"}
  /cluster/events:
    get:
      operationId: watchCluster
      summary: Stream the events of all nodes
      tags: [cluster, endless]
      parameters: [{$ref: "#/components/parameters/lastEventId"}]
      responses:
        "200": {$ref: "#/components/responses/Events"}
        default: {$ref: "#/components/responses/Problem"}
  /gossip/nodes:
    get:
      operationId: listNodes
      summary: The nodes that gossip knows
      tags: [cluster]
      responses:
        "200":
          description: The nodes by their ids.
          content:
            application/json:
              schema:
                type: object
                required: [total, nodes]
                properties:
                  total: {$ref: "#/components/schemas/Count"}
                  leader_id: {type: [integer, "null"]}
                  nodes: {type: object, additionalProperties: {type: object}}
        default: {$ref: "#/components/responses/Problem"}
  /members:
    get:
      operationId: getMembers
      summary: The acceptors that vote, and the learners that count
      tags: [cluster]
      responses: &members-responses
        "200":
          description: The members.
          content:
            application/json:
              schema:
                type: object
                required: [epoch, acceptors, learners, leader, is_leader]
                properties:
                  epoch: {$ref: "#/components/schemas/Count"}
                  acceptors: {$ref: "#/components/schemas/Names"}
                  learners: {$ref: "#/components/schemas/Names"}
                  leader: {type: [string, "null"]}
                  is_leader: {type: boolean}
                  change: {type: [object, "null"]}
                  file: {type: [object, "null"]}
                  machines: {type: [array, "null"], items: {type: object}}
                  first_table: {type: array, items: {type: object}}
                  has_node_certificates: {type: boolean}
                  unlisted: {type: object, additionalProperties: {type: integer}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: changeMembers
      summary: Change the members, at the leader
      tags: [cluster]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [acceptors]
              additionalProperties: false
              properties:
                acceptors: {$ref: "#/components/schemas/Names"}
                renewed: {$ref: "#/components/schemas/Names"}
                learners: {$ref: "#/components/schemas/Names"}
                epoch: {$ref: "#/components/schemas/Count"}
      responses: *members-responses
  /members/apply:
    post:
      operationId: applyFile
      summary: Apply the members of the leader's configuration file, at the leader
      tags: [cluster]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses: *members-responses
  /members/leader:
    post:
      operationId: moveLeader
      summary: Let another proposer lead, at the leader
      tags: [cluster]
      parameters: [{$ref: "#/components/parameters/timeout"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              minProperties: 1
              maxProperties: 1
              additionalProperties: false
              properties:
                leader: {type: string, description: A proposer or its machine.}
                unpin: {type: boolean, enum: [true], description: Lets the leader hand over by itself again.}
      responses: *members-responses
  /backup:
    get:
      operationId: backup
      summary: Download a backup
      tags: [cluster]
      parameters:
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/timeout"
      responses:
        "200":
          description: A file for `paxosd restore`. A failure breaks the connection.
          content: {application/octet-stream: {}}
        default: {$ref: "#/components/responses/Problem"}
  /scrub:
    get:
      operationId: getFiles
      summary: The state of the files of this node
      tags: [cluster]
      responses: &scrub-responses
        "200":
          description: What is damaged, and how far the newest scrub is.
          content:
            application/json:
              schema:
                type: object
                required: [damaged_count, missing_count, is_full, scrub]
                properties:
                  damaged_count: {$ref: "#/components/schemas/Count"}
                  missing_count: {$ref: "#/components/schemas/Count"}
                  is_full: {type: boolean}
                  scrub: {type: object}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: scrub
      summary: Check all files of this node
      tags: [cluster]
      responses: *scrub-responses

components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: Needed if the cluster has a token file.}
  headers:
    ETag:
      description: The revision of the key, in quotes.
      required: true
      schema: {type: string, pattern: '^"[0-9]+"$'}
  parameters:
    key:
      name: key
      in: path
      required: true
      description: Any bytes, percent-encoded. Slashes may stay as they are.
      schema: {type: string, minLength: 1}
      example: color
    lease: {name: id, in: path, required: true, schema: {type: integer, format: int64}}
    prefix:
      name: prefix
      in: query
      description: Only keys that begin like this.
      schema: {type: string}
    limit:
      name: limit
      in: query
      description: How many to return at most.
      schema: {type: integer, minimum: 1, maximum: 10000, default: 1000}
    revision:
      name: revision
      in: query
      description: Read the keys as they were at this revision.
      schema: {$ref: "#/components/schemas/Count"}
    consistency:
      name: consistency
      in: query
      description: A stale read works without a quorum, and may miss new writes.
      schema: {type: string, enum: [linearizable, stale], default: linearizable}
    timeout:
      name: timeout_ms
      in: query
      description: How long to wait, at most an hour. A duration such as `2s` works too.
      schema: {type: integer, minimum: 0}
    ifMatch:
      name: If-Match
      in: header
      description: Only if the key has this revision. `*` means that it must exist.
      schema: {type: string, pattern: '^(\*|"[1-9][0-9]*")$'}
    ifNoneMatch:
      name: If-None-Match
      in: header
      description: Only if the key does not exist.
      schema: {type: string, enum: ["*"]}
    lastEventId:
      name: Last-Event-ID
      in: header
      description: Continue after this event. The id is a number, or a cursor of the list.
      schema: {type: string, pattern: "^[0-9]+(-[0-9a-f]{32})?$"}
  responses:
    UsersChanged:
      description: The change is in the log. `in_force` is false while callers need no token.
      content:
        application/json:
          schema: {type: object, required: [in_force], properties: {in_force: {type: boolean}}}
    Problem:
      description: An error. After 429 and 503, a write can be sent again. It was not applied, unless `outcome` is `unknown`.
      content: &problem {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    NotFound: {description: It does not exist., content: *problem}
    Gone: {description: The history or the list does not reach back that far., content: *problem}
    OtherRevision: {description: The condition does not hold., content: *problem}
    OutcomeUnknown: {description: The write may have been applied., content: *problem}
    Changed:
      description: The change is applied.
      content: {application/json: {schema: {$ref: "#/components/schemas/Changed"}}}
    Accepted:
      description: The write is under way. `/requests/{id}` tells its outcome.
      content:
        application/json:
          schema: {type: object, required: [request_id], properties: {request_id: {type: string}}}
    Held:
      description: The lease lasts at least `ttl` seconds from when the request was sent.
      content:
        application/json:
          schema:
            type: object
            required: [id, ttl]
            properties:
              id: {type: integer, format: int64}
              ttl: {$ref: "#/components/schemas/Count"}
    Events: {description: Server-sent events., content: {text/event-stream: {}}}
    Health:
      description: 200 if all checks pass.
      content:
        application/json:
          schema:
            type: object
            required: [status, name, role, version, format_version, checks]
            properties:
              status: {enum: [healthy, unhealthy]}
              name: {type: string}
              role: {$ref: "#/components/schemas/Role"}
              version: {type: string}
              format_version: {type: [integer, "null"]}
              format_version_max: {type: integer}
              format_version_allowed: {type: integer}
              checks: {$ref: "#/components/schemas/Checks"}
    Probe:
      description: 200 if all checks pass.
      content:
        application/json:
          schema:
            type: object
            required: [ok]
            properties: {ok: {type: boolean}, checks: {$ref: "#/components/schemas/Checks"}}
    EtcdMessage:
      description: The response of etcd's API.
      content: {application/json: {schema: {type: object}}}
    EtcdMessages:
      description: One object on each line, with a `result` or an `error`.
      content: {application/json: {}}
    EtcdError:
      description: An error, with the text that etcd has for it.
      content:
        application/json:
          schema:
            type: object
            required: [code, message]
            properties: {code: {type: integer}, message: {type: string}}
  schemas:
    Load:
      type: object
      required: [writes_per_s, reads_per_s, written_bytes_per_s, read_bytes_per_s, watches, streams]
      properties:
        writes_per_s: {type: number}
        reads_per_s: {type: number}
        written_bytes_per_s: {type: number}
        read_bytes_per_s: {type: number}
        watches: {$ref: "#/components/schemas/Count"}
        streams: {$ref: "#/components/schemas/Count"}
    Share:
      type: object
      required: [count, bytes]
      properties:
        name: {type: string}
        name_base64: {$ref: "#/components/schemas/Base64"}
        count: {$ref: "#/components/schemas/Count"}
        bytes: {$ref: "#/components/schemas/Count"}
    Count: {type: integer, format: int64, minimum: 0}
    Base64: {type: string, contentEncoding: base64}
    Names: {type: array, items: {type: string}}
    Role: {enum: [proposer, acceptor, learner, client]}
    Changed:
      type: object
      required: [revision]
      properties:
        revision: {$ref: "#/components/schemas/Count"}
        repeated: {$ref: "#/components/schemas/Repeated"}
    Repeated:
      description: >-
        Whether this is the outcome of an earlier request. It is absent unless the cluster remembers
        the request's `Idempotency-Key`.
      type: boolean
    Deleted:
      type: object
      required: [deleted]
      properties: {deleted: {$ref: "#/components/schemas/Count"}}
    Omitted:
      description: In place of a result that the history no longer has.
      type: object
      required: [omitted]
      properties: {omitted: {const: true}}
    Change:
      description: What a revision has done to one key.
      oneOf:
        - allOf:
            - {type: object, required: [type], properties: {type: {const: put}}}
            - $ref: "#/components/schemas/Key"
        - type: object
          required: [type, revision]
          properties:
            type: {const: delete}
            key: {type: string}
            key_base64: {$ref: "#/components/schemas/Base64"}
            revision: {$ref: "#/components/schemas/Count"}
            time: {$ref: "#/components/schemas/VersionTime"}
            caller: {$ref: "#/components/schemas/VersionCaller"}
            cause: {$ref: "#/components/schemas/VersionCause"}
    KeyEvent:
      description: One event of a watch of keys. A block without `data` is no event.
      type: object
      properties:
        id: {type: string}
        event: {enum: [change, progress]}
        data:
          type: string
          contentMediaType: application/json
          contentSchema: {$ref: "#/components/schemas/Changes"}
    Changes:
      description: The changes of one revision. An event `progress` has none.
      type: object
      required: [revision]
      properties:
        revision: {$ref: "#/components/schemas/Count"}
        changes: {type: array, minItems: 1, items: {$ref: "#/components/schemas/Change"}}
    ValueEvent:
      description: One event of a watch of the list. A block without `data` is no event.
      type: object
      properties:
        id: {type: string}
        data:
          type: string
          contentMediaType: application/json
          contentSchema: {$ref: "#/components/schemas/Value"}
    Value:
      description: A value of the list, with its origin.
      type: object
      required: [index, value, slot, proposal_number, request_id, client_id, timestamp]
      properties:
        index: {$ref: "#/components/schemas/Count"}
        key: {type: string, description: The name of an event.}
        key_base64: {type: string, contentEncoding: base64}
        value: {}
        slot: {$ref: "#/components/schemas/Count"}
        proposal_number: {$ref: "#/components/schemas/Count"}
        request_id: {type: string}
        client_id: {type: integer}
        timestamp: {type: string}
    Key:
      description: A key or value that is not UTF-8 comes in base64.
      type: object
      required: [revision, created_revision, version]
      properties:
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
        value: {type: string}
        value_base64: {$ref: "#/components/schemas/Base64"}
        revision: {$ref: "#/components/schemas/Count"}
        created_revision: {$ref: "#/components/schemas/Count"}
        version: {$ref: "#/components/schemas/Count"}
        lease: {type: integer, format: int64}
        time: {$ref: "#/components/schemas/VersionTime"}
        caller: {$ref: "#/components/schemas/VersionCaller"}
        cause: {$ref: "#/components/schemas/VersionCause"}
    VersionTime:
      description: >-
        When the version was written, by the leader's clock. It is absent if it is unknown, and in
        watches and the results of transactions.
      type: string
      format: date-time
    VersionCaller:
      description: >-
        The user, token or certificate that wrote the version. For a caller without a name, it is
        the address, which only administrators see.
      type: string
    VersionCause:
      description: Why the version has no caller.
      enum: [lease_expiry, import]
    Keys:
      type: object
      required: [revision, has_more, keys]
      properties:
        revision: {$ref: "#/components/schemas/Count"}
        has_more: {type: boolean}
        keys:
          type: array
          items:
            anyOf:
              - $ref: "#/components/schemas/Key"
              - type: object
                required: [folder]
                properties:
                  folder: {const: true}
                  key: {type: string}
                  key_base64: {$ref: "#/components/schemas/Base64"}
    Condition:
      description: It needs a key or `last_index`, and holds if all other fields are equal.
      type: object
      additionalProperties: false
      properties:
        last_index: {description: Where the list ends., $ref: "#/components/schemas/Count"}
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
        exists: {type: boolean}
        value: {type: string}
        value_base64: {$ref: "#/components/schemas/Base64"}
        revision: {$ref: "#/components/schemas/Count"}
        created_revision: {$ref: "#/components/schemas/Count"}
        version: {$ref: "#/components/schemas/Count"}
    Operation:
      type: object
      minProperties: 1
      maxProperties: 1
      additionalProperties: false
      properties:
        get: {$ref: "#/components/schemas/Selection"}
        delete: {$ref: "#/components/schemas/Selection"}
        append:
          description: Appends any JSON but null to the list.
          type: object
          required: [value]
          additionalProperties: false
          properties:
            key: {type: string, minLength: 1, description: Its name for /events. It creates no key.}
            key_base64: {type: string, contentEncoding: base64}
            value: {not: {type: "null"}}
        put:
          description: It needs a key and a value.
          type: object
          additionalProperties: false
          properties:
            key: {type: string}
            key_base64: {$ref: "#/components/schemas/Base64"}
            value: {type: string}
            value_base64: {$ref: "#/components/schemas/Base64"}
            lease: {type: integer, format: int64}
    Selection:
      description: One key, or all keys with a prefix. The prefix of a `delete` must not be empty.
      type: object
      minProperties: 1
      maxProperties: 1
      additionalProperties: false
      properties:
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
        prefix: {type: string}
    Lease:
      type: object
      required: [id, ttl, left, keys]
      properties:
        id: {type: integer, format: int64}
        ttl: {$ref: "#/components/schemas/Count"}
        left: {type: integer, description: Roughly the seconds that are left.}
        idle: {$ref: "#/components/schemas/Count"}
        key_count: {$ref: "#/components/schemas/Count"}
        keys:
          type: array
          items:
            type: object
            properties: {key: {type: string}, key_base64: {$ref: "#/components/schemas/Base64"}}
    Write:
      description: One value, or several that are appended together. A value is any JSON but null.
      type: object
      additionalProperties: false
      oneOf: &value-or-values [{required: [value]}, {required: [values]}]
      properties:
        value: {not: {type: "null"}}
        values: &values {type: array, minItems: 1, items: {not: {type: "null"}}}
    Proposal:
      description: Like `Write`.
      type: object
      additionalProperties: false
      oneOf: *value-or-values
      properties:
        value: {not: {type: "null"}}
        values: *values
        request_id: {description: In place of `Idempotency-Key`., type: string, minLength: 1}
        wait: {description: In place of `?wait`., type: boolean}
        client_id: {description: Has no effect.}
        is_leader_election: {description: Has no effect., not: {type: "null"}}
    Written:
      type: object
      required: [request_id, index]
      properties:
        request_id: {type: string}
        index: {$ref: "#/components/schemas/Count"}
        first_index: {$ref: "#/components/schemas/Count"}
        last_index: {$ref: "#/components/schemas/Count"}
        slot: {$ref: "#/components/schemas/Count"}
        proposer_id: {type: integer}
        proposal_number: {$ref: "#/components/schemas/Count"}
    Quorum:
      type: object
      required: [need, have, missing]
      properties:
        need: {$ref: "#/components/schemas/Count"}
        have: {$ref: "#/components/schemas/Count"}
        missing: {$ref: "#/components/schemas/Names"}
    Checks:
      type: array
      items:
        type: object
        required: [name, ok]
        properties: {name: {type: string}, ok: {type: boolean}, detail: {type: string}}
    Problem:
      description: A problem document of RFC 9457.
      type: object
      required: [ok, type, title, status, detail, error]
      properties:
        ok: {const: false}
        type: {type: string}
        title: {type: string}
        status: {type: integer}
        error: {type: string, description: A stable text that programs can compare.}
        detail: {type: string}
        hint: {type: string, description: What to do.}
        outcome: {enum: [applied, not_applied, pending, unknown]}
        request_id: {type: string}
        resume_index:
          description: The index from which a reader of the list can go on.
          $ref: "#/components/schemas/Count"
        leader: {type: [integer, "null"]}
        quorum: {$ref: "#/components/schemas/Quorum"}
        repeated: {$ref: "#/components/schemas/Repeated"}
        last_line: {type: integer, description: The last appended line of a file that was sent again.}
        first:
          description: What the first write with a reused idempotency key has done.
          type: object
          properties:
            succeeded: {type: boolean}
            revision: {$ref: "#/components/schemas/Count"}
