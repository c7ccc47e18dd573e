// The texts of the pages, in English and in Brazilian Portuguese, and the formatting of numbers.

import { EVENTS, FINDINGS } from "./portuguese.js";

const STORED = "paxosd-language";

/** Each text: first in English, then in Portuguese. `{name}` is filled in by `say`. */
const TEXTS = {
    title: ["{headline} – {cluster}", "{headline} – {cluster}"],
    cluster: ["Cluster {cluster}", "Cluster {cluster}"],
    skip: ["Skip to the content", "Ir para o conteúdo"],
    language: ["Language", "Idioma"],
    pause_motion: ["Pause the animation", "Pausar a animação"],
    play_motion: ["Play the animation", "Continuar a animação"],

    // The connection.
    connecting: ["Connecting…", "Conectando…"],
    live: ["Live", "Ao vivo"],
    live_from: ["Live from {node}", "Ao vivo de {node}"],
    lost: ["Connection lost. Trying again…", "Conexão perdida. Tentando de novo…"],
    lost_title: ["This page is not up to date", "Esta página está desatualizada"],
    lost_detail: [
        "The last news came at {time}. The page connects again by itself.",
        "A última notícia chegou às {time}. A página se reconecta sozinha.",
    ],
    lost_others: ["Other nodes serve this page too:", "Outros nós também mostram esta página:"],

    // The headline.
    leads: ["{node} leads the cluster", "{node} lidera o cluster"],
    no_leader: ["The cluster has no leader", "O cluster está sem líder"],
    votes: [
        "{have} of {all} acceptors vote, and a write needs {need} of them.",
        "{have} de {all} acceptors votam, e uma gravação precisa de {need} deles.",
    ],
    all_well: ["All {count} nodes are healthy.", "Todos os {count} nós estão saudáveis."],
    some_well: ["{well} of {count} nodes are healthy.", "{well} de {count} nós estão saudáveis."],
    machines: ["Machines", "Máquinas"],
    machines_well: ["Healthy machines: {well} of {count}.", "Máquinas saudáveis: {well} de {count}."],
    machine_healthy: ["healthy", "saudável"],
    machine_ill: ["a problem with {nodes}", "problema em {nodes}"],
    kill_leader: ["Kill the leader", "Derrubar o líder"],
    new_leader: ["{node} is the new leader.", "{node} é o novo líder."],

    // Findings.
    findings: ["What is wrong, and what to do", "O que há de errado e o que fazer"],
    error: ["Problem", "Problema"],
    warning: ["Warning", "Aviso"],
    info: ["Note", "Nota"],

    // Figures.
    figures: ["Figures", "Números"],
    writes: ["Writes per second", "Gravações por segundo"],
    reads: ["Reads per second", "Leituras por segundo"],
    latency: ["half take up to {p50}, 99% up to {p99}", "metade leva até {p50}; 99%, até {p99}"],
    idle: ["none at the moment", "nenhuma no momento"],
    stored: ["Values in the list", "Valores na lista"],
    stored_note: ["the same on all learners", "a mesma lista em todos os learners"],
    term: ["Time under this leader", "Tempo com este líder"],
    term_note: ["since {time}", "desde {time}"],
    none: ["–", "–"],

    // The path of a value.
    way: ["The path of a value", "O caminho de um valor"],
    way_of: [
        "Slot {slot} at {time}. It took {took}; you see it in slow motion.",
        "Slot {slot}, às {time}. Levou {took}; aqui, em câmera lenta.",
    ],
    way_election: [
        "The proposers elect a leader. You see it in slow motion.",
        "Os proposers elegem um líder. Aqui, em câmera lenta.",
    ],
    way_waits: [
        "Nothing is being written. When somebody sends a value, you see its way here.",
        "Nada está sendo gravado. Quando alguém enviar um valor, o caminho dele aparece aqui.",
    ],
    sampled: [
        "Values between were left out.",
        "Alguns valores foram pulados.",
    ],
    client: ["Clients", "Clients"],
    client_does: ["Your programs talk to them.", "Seus programas falam com eles."],
    proposer: ["Proposers", "Proposers"],
    proposer_does: [
        "One of them leads. It gives each value its place.",
        "Um deles é o líder. Ele define o lugar de cada valor.",
    ],
    acceptor: ["Acceptors", "Acceptors"],
    acceptor_does: [
        "They store each value on disk and vote for it.",
        "Salvam cada valor em disco e votam nele.",
    ],
    learner: ["Learners", "Learners"],
    learner_does: [
        "They keep the list of values and serve reads.",
        "Guardam a lista de valores e atendem as leituras.",
    ],
    step_client: ["{client} passes the value to the leader.", "{client} encaminha o valor ao líder."],
    step_propose: [
        "{leader} proposes it for slot {slot}.",
        "{leader} propõe o valor para o slot {slot}.",
    ],
    step_vote: [
        "{acceptors} store it on disk and vote. {need} votes are enough.",
        "{acceptors} salvam o valor em disco e votam. Bastam {need} votos.",
    ],
    step_vote_many: [
        "{count} acceptors store it on disk and vote. {need} votes are enough.",
        "{count} acceptors salvam o valor em disco e votam. Bastam {need} votos.",
    ],
    step_learn_only: [
        "The learners count the votes and add the value to the list.",
        "Os learners contam os votos e põem o valor na lista.",
    ],
    step_learn: [
        "The learners count the votes and add the value to the list, at index {index}.",
        "Os learners contam os votos e põem o valor na lista, no índice {index}.",
    ],
    step_learn_keys: [
        "The learners count the votes and change the keys, in revision {revision}.",
        "Os learners contam os votos e alteram as chaves, na revisão {revision}.",
    ],
    step_learn_nothing: [
        "The learners count the votes and apply the request. It changes no key and no value.",
        "Os learners contam os votos e aplicam o pedido. Ele não altera chaves nem valores.",
    ],
    step_answer: [
        "{client} answers: the value is stored.",
        "{client} responde: o valor está gravado.",
    ],
    step_ask: [
        "{leader} asks the acceptors to follow it.",
        "{leader} pede aos acceptors que o sigam.",
    ],
    step_promise: [
        "{acceptors} promise to refuse older leaders.",
        "{acceptors} prometem recusar líderes mais antigos.",
    ],
    step_promise_many: [
        "{count} acceptors promise to refuse older leaders.",
        "{count} acceptors prometem recusar líderes mais antigos.",
    ],
    step_elected: ["{leader} is the leader now.", "{leader} agora é o líder."],

    // States of nodes.
    state_leader: ["leads", "lidera"],
    state_follower: ["on standby", "de prontidão"],
    state_electing: ["wants to lead", "quer liderar"],
    state_voting: ["votes", "vota"],
    state_learning: ["learns", "aprende"],
    state_serving: ["serves", "atende"],
    state_unhealthy: ["unhealthy", "com problema"],
    state_down: ["down", "fora do ar"],
    "state_no answer": ["does not answer", "não responde"],
    "state_other cluster": ["other cluster", "outro cluster"],
    state_paused: ["paused", "pausado"],
    disk: ["disk {ms}", "disco {ms}"],
    values_count: ["{count} values", "{count} valores"],
    values_one: ["1 value", "1 valor"],
    open_writes: ["{count} open writes", "{count} gravações em curso"],

    // Controls of a local cluster.
    kill: ["Kill", "Derrubar"],
    pause: ["Pause", "Pausar"],
    resume: ["Resume", "Retomar"],
    start: ["Start", "Iniciar"],
    act_on: ["{act} {node}", "{act} {node}"],
    act_failed: ["{node}: {reason}", "{node}: {reason}"],
    no_answer: ["no answer", "sem resposta"],

    // Sending and the newest values.
    send_label: ["Value", "Valor"],
    send_hint: ["A value, for example: hello", "Um valor, por exemplo: olá"],
    send: ["Send", "Enviar"],
    send_keys: ["Enter sends it, Shift+Enter begins a new line.", "Enter envia, Shift+Enter quebra a linha."],
    sending: ["Sending…", "Enviando…"],
    sent: ["Stored at index {index}, in {took}.", "Gravado no índice {index}, em {took}."],
    empty: ["Write something first.", "Escreva algo antes."],
    not_sent: ["Not written: {reason} Try again.", "Não foi gravado: {reason} Tente de novo."],
    unclear: [
        "It is not known yet whether the value was written. Send it again: it is written only once.",
        "Ainda não se sabe se o valor foi gravado. Envie de novo: ele será gravado uma única vez.",
    ],
    unavailable: ["nothing can be written now.", "nada pode ser gravado agora."],
    too_large: ["the value is too large.", "o valor é grande demais."],
    refused: ["the node answered {status}.", "o nó respondeu {status}."],
    values: ["Newest values", "Valores mais recentes"],
    values_none: ["The list is still empty.", "A lista ainda está vazia."],
    value_cut: ["{size} in all", "{size} ao todo"],

    // Slots.
    slots: ["Newest slots", "Slots mais recentes"],
    slots_note: [
        "A slot is a place in the cluster's log. Open one to see how it was decided.",
        "Um slot é um lugar no log do cluster. Abra um para ver como ele foi decidido.",
    ],
    slots_none: ["No slot yet.", "Ainda não há slots."],
    slot: ["Slot {slot}", "Slot {slot}"],
    index: ["index {index}", "índice {index}"],
    slot_keys: ["revision {revision}", "revisão {revision}"],
    no_value: ["no value", "sem valor"],
    open: ["not decided yet", "ainda em aberto"],
    decided: ["decided", "decidido"],
    votes_of: ["{have} of {all} votes", "{have} de {all} votos"],
    ballot: ["ballot {ballot}", "ballot {ballot}"],
    slot_ballot: ["Ballot", "Ballot"],
    slot_ballot_note: ["{ballot}, of {leader}", "{ballot}, de {leader}"],
    slot_votes: ["Votes", "Votos"],
    slot_index: ["Index", "Índice"],
    slot_revision: ["Revision of the keys", "Revisão das chaves"],
    slot_value: ["Value", "Valor"],
    slot_story: ["What happened", "O que aconteceu"],
    show_way: ["Show its way", "Mostrar o caminho"],
    close: ["Close", "Fechar"],

    // A node in detail.
    node_state: ["State", "Estado"],
    node_reason: ["Reason", "Motivo"],
    node_role: ["Role", "Papel"],
    node_version: ["Version", "Versão"],
    node_slot: ["Newest slot", "Slot mais recente"],
    node_index: ["Values", "Valores"],
    node_trimmed: ["Votes deleted through slot", "Votos apagados até o slot"],
    node_in_flight: ["Open writes", "Gravações em curso"],
    node_sync: ["Disk sync (median)", "Sync do disco (mediana)"],
    node_api: ["API", "API"],
    node_monitor: ["Monitor", "Monitor"],
    node_events: ["Newest events", "Eventos mais recentes"],

    // Leaders and other news.
    news: ["What happened lately", "O que aconteceu há pouco"],
    news_none: ["Nothing to report.", "Nada a relatar."],
    leaders: ["Leaders", "Líderes"],
    leaders_none: ["No leader was elected yet.", "Nenhum líder foi eleito ainda."],
    led_since: ["leads since {time}", "lidera desde {time}"],
    led_from_to: ["led from {from} to {to}", "liderou de {from} a {to}"],
    now: ["now", "agora"],
    ago: ["{time} ago", "há {time}"],

    // The page of the keys.
    view_cluster: ["Cluster", "Cluster"],
    view_keys: ["Keys", "Chaves"],
    keys_limited: [
        "As {name}, you see the keys that begin with {prefixes}.",
        "Como {name}, você vê as chaves que começam com {prefixes}.",
    ],
    keys_old: ["Not up to date. Trying again…", "Desatualizada. Tentando de novo…"],
    keys_failed: ["The keys cannot be read: {reason}", "Não foi possível ler as chaves: {reason}"],
    store_fill: ["Store in use", "Armazenamento em uso"],
    store_full: ["Full", "Cheio"],
    store_bytes: ["{used} of {all}", "{used} de {all}"],
    store_revision: ["Revision", "Revisão"],
    store_history: ["{size} of history, from {first} on", "{size} de histórico, desde a {first}"],
    browse: ["Browse", "Navegar"],
    prefix: ["Prefix", "Prefixo"],
    prefix_hint: ["A prefix, such as config/", "Um prefixo, como config/"],
    prefix_show: ["Show", "Mostrar"],
    all_keys: ["All keys", "Todas as chaves"],
    folder: ["folder", "pasta"],
    folder_size: ["{count} keys, {size}", "{count} chaves, {size}"],
    folder_size_one: ["1 key, {size}", "1 chave, {size}"],
    search: ["Search", "Buscar"],
    search_label: ["A part of a name", "Parte de um nome"],
    searching: ["Searching…", "Buscando…"],
    search_found: ["Matching names: {found} of {all}.", "Nomes encontrados: {found} de {all}."],
    search_complete: [
        "All keys with this prefix were searched.",
        "A busca percorreu todas as chaves com este prefixo.",
    ],
    search_partial: [
        "The search is partial: more keys follow.",
        "A busca é parcial: há mais chaves depois destas.",
    ],
    search_ended: ["The search has reached the last key.", "A busca chegou à última chave."],
    search_further: ["Search further", "Continuar a busca"],
    revision: ["revision {revision}", "revisão {revision}"],
    keys_none: ["There is no key here.", "Não há chaves aqui."],
    keys_forbidden: ["You may not read these keys.", "Você não pode ler estas chaves."],
    page_first: ["First keys", "Primeiras chaves"],
    page_next: ["Next keys", "Próximas chaves"],
    key_value: ["Value", "Valor"],
    key_none: ["Open a key to see its value.", "Abra uma chave para ver o valor."],
    key_absent: ["This key does not exist.", "Esta chave não existe."],
    key_facts: [
        "{size}, version {version}. Written in revision {revision}, created in {created}.",
        "{size}, versão {version}. Gravada na revisão {revision}, criada na {created}.",
    ],
    key_lease: ["It ends with lease {lease}.", "Expira com o lease {lease}."],
    indent: ["Show the JSON indented", "Mostrar o JSON indentado"],
    key_deleted: ["deleted", "apagada"],
    leases: ["Leases", "Leases"],
    leases_none: ["No key with this prefix has a lease.", "Nenhuma chave com este prefixo tem lease."],
    lease_empty: ["no keys", "sem chaves"],
    lease_left: ["{left} left of {ttl}", "restam {left} de {ttl}"],
    lease_id: ["lease {id}", "lease {id}"],
    lease_keys: ["lease {id}, with {count} keys", "lease {id}, com {count} chaves"],
    locks: ["Locks and elections", "Locks e eleições"],
    locks_none: ["No lock with this prefix is held.", "Nenhum lock com este prefixo está em uso."],
    lock_holder: ["Held by {holder}.", "Em uso por {holder}."],
    lock_waiters: ["Waiting: {names}", "Na fila: {names}"],
    lock_waiting: ["{count} waiting", "{count} na fila"],
    more_rows: [
        "There are more. Choose a longer prefix to see them.",
        "Há mais. Escolha um prefixo mais longo para vê-los.",
    ],

    // The history of a key.
    versions: ["History", "Histórico"],
    versions_older: ["Older versions", "Versões mais antigas"],
    versions_none: [
        "Changes appear here as they happen.",
        "As alterações aparecem aqui em tempo real.",
    ],
    versions_compacted: [
        "Older versions are no longer kept.",
        "As versões mais antigas não são mais guardadas.",
    ],
    versions_unavailable: [
        "The history is not available until all nodes are upgraded. New changes appear here.",
        "O histórico só fica disponível depois de atualizar todos os nós. As novas alterações aparecem aqui.",
    ],
    versions_failed: [
        "The history cannot be read: {reason}",
        "Não foi possível ler o histórico: {reason}",
    ],
    value_empty: ["empty", "vazio"],
    version_title: ["Revision {revision}", "Revisão {revision}"],
    version_deleted: ["This revision deleted the key.", "Esta revisão apagou a chave."],
    version_author: ["Changed at {time} by {caller}.", "Alterada em {time} por {caller}."],
    version_time: ["Changed at {time}.", "Alterada em {time}."],
    version_expired: ["Its lease expired at {time}.", "Seu lease expirou em {time}."],
    version_imported: ["Imported from etcd.", "Importada do etcd."],
    writer_expiry: ["lease expired", "lease expirado"],
    writer_import: ["imported", "importada"],
    version_changes: ["What this revision changed", "O que esta revisão alterou"],
    version_first: [
        "The version before this one is not available.",
        "A versão anterior a esta não está disponível.",
    ],
    version_restore: ["Restore this version…", "Restaurar esta versão…"],
    loading: ["Loading…", "Carregando…"],
    difference_none: ["The values are equal.", "Os valores são iguais."],
    difference_added: ["Added: ", "Adicionada: "],
    difference_removed: ["Removed: ", "Removida: "],
    difference_equal: ["Unchanged lines: {count}", "Linhas sem alteração: {count}"],
    difference_more: ["Lines not shown: {count}", "Linhas não exibidas: {count}"],
    difference_coarse: [
        "The values differ too much to compare them line by line.",
        "Os valores são diferentes demais para comparar linha por linha.",
    ],

    // Changing a key.
    key_new: ["New key", "Nova chave"],
    key_create: ["Create", "Criar"],
    key_edit: ["Edit", "Editar"],
    key_delete: ["Delete", "Apagar"],
    cancel: ["Cancel", "Cancelar"],
    discard: ["Discard my changes", "Descartar minhas alterações"],
    retry: ["Try again", "Tentar de novo"],
    editor_name: ["Key", "Chave"],
    editor_current: ["The current value", "O valor atual"],
    editor_changes: ["What you would change", "O que você alteraria"],
    create_title: ["New key", "Nova chave"],
    create_submit: ["Create", "Criar"],
    edit_title: ["Edit the key", "Editar a chave"],
    edit_submit: ["Save", "Salvar"],
    restore_title: [
        "Restore the value of revision {revision}?",
        "Restaurar o valor da revisão {revision}?",
    ],
    restore_submit: ["Restore", "Restaurar"],
    delete_title: ["Delete this key?", "Apagar esta chave?"],
    delete_submit: ["Delete", "Apagar"],
    force_put: ["Overwrite the current value", "Sobrescrever o valor atual"],
    force_create: ["Create the key again", "Criar a chave de novo"],
    force_delete: ["Delete it anyway", "Apagar mesmo assim"],
    escapes: ["Use escapes", "Usar escapes"],
    escapes_note: [
        "Write any byte like \\xff, and a backslash as \\\\.",
        "Escreva qualquer byte como \\xff, e uma barra invertida como \\\\.",
    ],
    escapes_bad: [
        "“{text}” is not an escape. Write a byte like \\xff, and a backslash as \\\\.",
        "“{text}” não é um escape. Escreva um byte como \\xff, e uma barra invertida como \\\\.",
    ],
    escapes_needed: [
        "This value needs escapes: it has bytes that a text field would hide or change.",
        "Este valor precisa de escapes: ele tem bytes que um campo de texto esconderia ou alteraria.",
    ],
    crlf_note: [
        "Lines end with CRLF, and are saved that way.",
        "As linhas terminam em CRLF e são salvas assim.",
    ],
    lease_kept: [
        "The key keeps lease {lease}, and expires with it.",
        "A chave mantém o lease {lease} e expira com ele.",
    ],
    lease_dropped: [
        "The key had a lease. It is written without one, and will not expire.",
        "A chave tinha um lease. Ela será gravada sem lease e não vai expirar.",
    ],
    name_empty: ["The key needs a name.", "A chave precisa de um nome."],
    name_forbidden: ["You may not write this key.", "Você não pode gravar esta chave."],
    unsaved: [
        "Your changes are not saved. Save them, or discard them.",
        "Suas alterações não foram salvas. Salve ou descarte-as.",
    ],
    conflict_changed: [
        "The key has changed since you opened it.",
        "A chave foi alterada depois que você a abriu.",
    ],
    conflict_deleted: [
        "The key was deleted after you opened it.",
        "A chave foi apagada depois que você a abriu.",
    ],
    conflict_exists: ["This key already exists.", "Esta chave já existe."],
    conflict_unread: [
        "The key has changed, and its current value cannot be read. Try again.",
        "A chave foi alterada, e não foi possível ler o valor atual. Tente de novo.",
    ],
    write_none: ["Your change was not applied.", "Sua alteração não foi aplicada."],
    write_earlier: [
        "Your earlier attempt may have been applied.",
        "Sua tentativa anterior pode ter sido aplicada.",
    ],
    write_refused: ["The node says: {reason}", "O nó informa: {reason}"],
    write_unknown: [
        "It is not known whether your change was applied. Try again: it is applied at most once.",
        "Não se sabe se sua alteração foi aplicada. Tente de novo: ela será aplicada no máximo uma vez.",
    ],
    put_done: ["Saved in revision {revision}.", "Chave salva na revisão {revision}."],
    delete_done: ["Deleted in revision {revision}.", "Chave apagada na revisão {revision}."],
    put_already: ["The key already has this value.", "A chave já tem este valor."],
    delete_already: ["The key is already deleted.", "A chave já foi apagada."],

    // The page of the events.
    view_events: ["Events", "Eventos"],
    not_updating: ["Not updating", "Sem atualização"],
    events_limited: [
        "As {name}, you see the events that begin with {prefixes}.",
        "Como {name}, você vê os eventos que começam com {prefixes}.",
    ],
    events_hint: ["Prefix, e.g. orders/", "Prefixo, ex.: loja/"],
    events_last: ["Newest", "Últimos"],
    events_follow: ["Follow new events", "Acompanhar novos"],
    events_older: ["Older events", "Eventos mais antigos"],
    events_none: ["There is no event with this prefix.", "Não há eventos com este prefixo."],
    events_none_yet: [
        "The newest part of the list has no event with this prefix.",
        "A parte mais recente da lista não tem eventos com este prefixo.",
    ],
    events_all: ["There are no older events.", "Não há eventos mais antigos."],
    events_deleted: [
        "The list begins at index {index}. Earlier values are no longer kept.",
        "A lista começa no índice {index}. Os valores anteriores não são mais guardados.",
    ],
    events_gap: [
        "Events before index {index} may be missing: the list no longer has the values that this " +
            "page had yet to read. The page has started again with the newest events.",
        "Podem faltar eventos antes do índice {index}: a lista não tem mais os valores que esta " +
            "página ainda ia ler. A página recomeçou com os eventos mais recentes.",
    ],
    events_replaced: [
        "A restore has replaced the list, so events that you saw here may be lost. The page has " +
            "started again with the newest events.",
        "Uma restauração substituiu a lista, e eventos que você viu aqui podem ter sido perdidos. " +
            "A página recomeçou com os eventos mais recentes.",
    ],
    events_forbidden: ["You may not read these events.", "Você não pode ler estes eventos."],
    events_failed: [
        "The events cannot be read: {reason}",
        "Não foi possível ler os eventos: {reason}",
    ],

    // The page of the load.
    view_top: ["Load", "Carga"],
    top_note: [
        "Rates are averages over the last {seconds} s. Client nodes: {nodes}.",
        "As taxas são médias dos últimos {seconds} s. Nós do tipo client: {nodes}.",
    ],
    top_missing: [
        "The figures lack the load of {nodes}.",
        "Os números não incluem a carga de {nodes}.",
    ],
    top_estimate: [
        "These are estimates: callers or folders with little load were merged, so each row is a " +
            "lower bound.",
        "São estimativas: chamadores ou pastas com pouca carga foram agrupados, e cada linha é um " +
            "limite inferior.",
    ],
    top_failed: ["The load cannot be read: {reason}", "Não foi possível ler a carga: {reason}"],
    top_unauthorized: [
        "The node has not accepted your credentials. Sign in as an administrator to see the load.",
        "O nó não aceitou suas credenciais. Entre como administrador para ver a carga.",
    ],
    top_forbidden: [
        "Only an administrator may see the load, because it names the callers and folders of all teams.",
        "Só um administrador pode ver a carga, pois ela mostra os chamadores e as pastas de todas as equipes.",
    ],
    top_unavailable: [
        "This address does not report the load. Open the page at the API port of a client node. " +
            "If this is such a port, the node needs an upgrade.",
        "Este endereço não informa a carga. Abra a página na porta da API de um nó client. Se esta " +
            "já é essa porta, o nó precisa ser atualizado.",
    ],
    top_per_second: ["{size} per second", "{size} por segundo"],
    top_open_watches: ["Open watches", "Watches abertos"],
    top_stream_count: ["streams: {count}", "streams: {count}"],
    top_store: ["Size of the store", "Armazenamento"],
    top_store_note: [
        "of {limit}; keys: {count}; history: {history}",
        "de {limit}; chaves: {count}; histórico: {history}",
    ],
    top_list: ["Values in the list", "Valores na lista"],
    top_list_note: ["log on disk: {size}", "log em disco: {size}"],
    top_only: ["Only the load of", "Só a carga de"],
    top_all_callers: ["Show all callers", "Mostrar todos"],
    top_sort: ["Sort by", "Ordenar por"],
    top_by_calls: ["calls", "chamadas"],
    top_by_writes: ["writes", "gravações"],
    top_by_reads: ["reads", "leituras"],
    top_by_bytes: ["bytes per second", "bytes por segundo"],
    top_by_watches: ["watches", "watches"],
    top_by_size: ["size", "tamanho"],
    top_prefixes: ["By prefix", "Por prefixo"],
    top_prefixes_column: ["Prefix", "Prefixo"],
    top_prefixes_none: ["There are no keys and no load here.", "Não há chaves nem carga aqui."],
    top_browse: ["Browse these keys", "Ver estas chaves"],
    top_callers: ["By caller", "Por chamador"],
    top_callers_column: ["Caller", "Chamador"],
    top_callers_none: ["No caller is active here.", "Nenhum chamador está ativo aqui."],
    top_writes: ["Writes/s", "Gravações/s"],
    top_reads: ["Reads/s", "Leituras/s"],
    top_written: ["Written/s", "Gravado/s"],
    top_read: ["Read/s", "Lido/s"],
    top_watches: ["Watches", "Watches"],
    top_streams: ["Streams", "Streams"],
    top_size: ["Size", "Tamanho"],
    top_events: ["Events (est.)", "Eventos (est.)"],
    top_kind_keys: ["Keys directly in this folder", "Chaves diretamente nesta pasta"],
    top_kind_list: ["Values without a name", "Valores sem nome"],
    top_kind_leases: ["Leases", "Leases"],
    top_kind_other: ["Other prefixes", "Outros prefixos"],
    top_other_callers: ["Other callers", "Outros chamadores"],
};

let language = chosen();

/** Returns the page's language: the user's earlier choice, or else the browser's preference. */
function chosen() {
    const kept = stored();
    if (kept) return kept;
    const preferred = (navigator.languages ?? []).find((tag) => /^(en|pt)\b/i.test(tag));
    return preferred?.toLowerCase().startsWith("pt") ? "pt" : "en";
}

function stored() {
    try {
        const kept = localStorage.getItem(STORED);
        return kept === "pt" || kept === "en" ? kept : null;
    } catch {
        // Some browsers forbid local storage, for example in a private window.
        return null;
    }
}

/** Returns the language tag for `lang` and `Intl`. */
export function tag() {
    return language === "pt" ? "pt-BR" : "en";
}

/** Switches the language, and stores the choice in this browser. */
export function speak(next) {
    language = next === "pt" ? "pt" : "en";
    try {
        localStorage.setItem(STORED, language);
    } catch {
        // Without local storage, the choice lasts until the page is closed.
    }
}

/** Returns the text `key`, with each `{name}` replaced by `facts.name`. */
export function say(key, facts = {}) {
    const text = TEXTS[key]?.[language === "pt" ? 1 : 0] ?? key;
    return text.replace(/\{(\w+)\}/g, (all, name) => String(facts[name] ?? all));
}

/**
 * Returns `{text, advice}` for a finding: what is wrong, and what to do about it. `nodes` are the
 * nodes that the finding names. `isForeign` is true if the texts are in English although the page
 * is not.
 */
export function sayFinding(finding, nodes) {
    const { text, advice = "" } = finding;
    const portuguese = language === "pt" && FINDINGS[finding.kind];
    if (!portuguese) return { text, advice, isForeign: language !== "en" };
    const [said, todo] = portuguese(nodes, count(finding.value));
    return { text: said, advice: todo, isForeign: false };
}

/** Returns the text of an event. `peer` is the name of the other node that it concerns, if any. */
export function sayEvent(event, peer) {
    const portuguese = language === "pt" && EVENTS[event.kind];
    return portuguese ? portuguese({ ...event, peer: peer ?? "outro nó" }) : event.text;
}

/** Formats names as a list in a sentence: "a, b and c". */
export function names(list) {
    return new Intl.ListFormat(tag(), { type: "conjunction" }).format(list);
}

/** Formats a number for the page's language. */
export function count(number) {
    if (number === null || number === undefined) return say("none");
    const digits = number < 10 && !Number.isInteger(number) ? 1 : 0;
    return new Intl.NumberFormat(tag(), { maximumFractionDigits: digits }).format(number);
}

/** Formats a number like `count`, but returns null if there is no number. */
export function known(number) {
    return number === null || number === undefined ? null : count(number);
}

/** Formats a time in milliseconds for display. */
export function milliseconds(ms) {
    if (ms === null || ms === undefined) return say("none");
    if (ms >= 1000) return unit(ms / 1000, "second", 1);
    return unit(ms, "millisecond", ms < 10 ? 1 : 0);
}

/** Formats a duration in its two largest units: "3 h 12 min". */
export function span(ms) {
    const seconds = Math.max(0, Math.floor(ms / 1000));
    const parts = [
        [Math.floor(seconds / 86400), "day"],
        [Math.floor(seconds / 3600) % 24, "hour"],
        [Math.floor(seconds / 60) % 60, "minute"],
        [seconds % 60, "second"],
    ];
    const first = parts.findIndex(([number]) => number > 0);
    if (first < 0) return unit(0, "second", 0);
    const shown = parts.slice(first, first + 2).filter(([number]) => number > 0);
    return shown.map(([number, name]) => unit(number, name, 0)).join(" ");
}

/** Formats a size in bytes for display. */
export function bytes(number) {
    if (number < 1000) return unit(number, "byte", 0);
    if (number < 1_000_000) return unit(number / 1000, "kilobyte", 0);
    if (number < 1_000_000_000) return unit(number / 1_000_000, "megabyte", 1);
    return unit(number / 1_000_000_000, "gigabyte", 1);
}

/** Formats a fraction as a percentage. */
export function percent(part) {
    return new Intl.NumberFormat(tag(), { style: "percent" }).format(part);
}

function unit(number, name, digits) {
    // The short form of bytes has no plural in English.
    const unitDisplay = name === "byte" ? "long" : "short";
    const style = { style: "unit", unit: name, unitDisplay, maximumFractionDigits: digits };
    return new Intl.NumberFormat(tag(), style).format(number);
}

/** Formats the time of day, with the date if it is not today. */
export function clock(ms) {
    const date = new Date(ms);
    const isToday = date.toDateString() === new Date().toDateString();
    const year = date.getFullYear() === new Date().getFullYear() ? {} : { year: "numeric" };
    const day = isToday ? {} : { day: "numeric", month: "short", ...year };
    const time = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
    return new Intl.DateTimeFormat(tag(), { ...day, ...time }).format(date);
}
